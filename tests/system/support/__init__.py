"""Code that the suites share: processes, requests, record batches and the history checker."""
