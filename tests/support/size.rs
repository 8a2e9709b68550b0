//! How large a test is. CI runs each kind of check small, and `scripts/test full` runs it large.

/// Returns `large` if the variable `TEST_SIZE` is `large`, and otherwise `small`.
pub fn sized<T>(small: T, large: T) -> T {
    if std::env::var_os("TEST_SIZE").is_some_and(|size| size == "large") { large } else { small }
}
