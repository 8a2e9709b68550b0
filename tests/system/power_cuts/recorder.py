"""The recording disk: IMAGE TRACE FOLDER serves IMAGE as FOLDER/disk until that is unmounted.

A loop device turns block writes into writes of its file, and cache flushes into fsyncs. Each goes
to the trace before it is answered, with the time of the clock that the clients read too.
"""

import os
import stat
import sys
import time

import mfusepy

from system.power_cuts.cuts import EVENT

# An acknowledgement that does not wait for its flush needs time to overtake it.
FLUSH_S = 0.002


class Recorder(mfusepy.Operations):
    use_ns = True

    def __init__(self, image, trace):
        self.image = os.open(image, os.O_RDWR)
        self.trace = trace

    def getattr(self, path, fh=None):
        kind = stat.S_IFDIR if path == "/" else stat.S_IFREG
        return {"st_mode": kind | 0o700, "st_nlink": 1, "st_size": os.fstat(self.image).st_size}

    def init_with_config(self, conn_info, config_3):
        config_3.direct_io = 1

    def read(self, path, size, offset, fh):
        return os.pread(self.image, size, offset)

    def write(self, path, data, offset, fh):
        self.trace.write(EVENT.pack(time.monotonic(), offset, len(data)) + data)
        return os.pwrite(self.image, data, offset)

    def fsync(self, path, datasync, fh):
        time.sleep(FLUSH_S)
        self.trace.write(EVENT.pack(time.monotonic(), 0, 0))
        return 0


if __name__ == "__main__":
    IMAGE, TRACE, FOLDER = sys.argv[1:]
    with open(TRACE, "wb") as out:
        mfusepy.FUSE(Recorder(IMAGE, out), FOLDER, foreground=True, nothreads=True)
