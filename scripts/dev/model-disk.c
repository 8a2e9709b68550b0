// A model of a disk, as one FUSE file to put under a loop device. scripts/dev/fs runs it.
//
//   model-disk FILE MIB LATENCY_US REQUESTS_PER_SECOND MB_PER_SECOND [SEEK_US]
//
// A request waits for two token buckets, one of requests and one of bytes, then for the latency.
// The latencies of requests overlap, and requests complete in the order of their arrival. The data
// is in memory. With SEEK_US, the disk serves one request at a time and without bursts, and a
// request that does not continue the last one takes that much longer.
//
// The command returns when FILE is mounted. Its child serves the file until that is unmounted.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <math.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum {
    // As on a cloud volume, a larger transfer counts as several requests.
    REQUEST_BYTES_MAX = 256 << 10,
    TRANSFER_BYTES_MAX = 1 << 20,
    HEADERS_BYTES_MAX = 4096,
    // Further transfers wait in the kernel.
    TRANSFERS_MAX = 1024,
    ATTRIBUTES_VALID_SECONDS = 24 * 60 * 60,
};

// A full bucket holds the tokens of this time.
static const double BURST_SECONDS = 0.05;

struct bucket {
    double tokens_per_second;
    // The time by which the bucket has produced all tokens that were taken.
    double empty_at;
};

// A read or write that waits for its reply.
struct transfer {
    double due;
    uint64_t id;
    uint64_t position;
    uint32_t bytes;
    bool is_read;
};

struct disk {
    int fuse;
    char *data;
    uint64_t size;
    double latency_seconds;
    double seek_seconds;
    // The end of the last transfer.
    uint64_t head;
    struct bucket requests;
    struct bucket bytes;
    // A ring buffer, which the two counts index.
    struct transfer queue[TRANSFERS_MAX];
    uint64_t accepted;
    uint64_t completed;
};

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

// Returns the time at which the tokens are available.
static double take_tokens(struct bucket *bucket, double tokens, double arrival) {
    bucket->empty_at = fmax(bucket->empty_at, arrival - BURST_SECONDS);
    bucket->empty_at += tokens / bucket->tokens_per_second;
    return fmax(bucket->empty_at, arrival);
}

static void reply(struct disk *disk, uint64_t id, int error, void *body, size_t bytes) {
    struct fuse_out_header header = {.len = sizeof header + bytes, .error = -error, .unique = id};
    struct iovec parts[] = {{&header, sizeof header}, {body, bytes}};
    // ENOENT means that the kernel has given up the request.
    if (writev(disk->fuse, parts, 2) < 0 && errno != ENOENT) {
        err(1, "cannot reply");
    }
}

// Queues a transfer. `written` is the data of a write, and NULL for a read.
static void accept_transfer(struct disk *disk, uint64_t id, uint64_t position, uint32_t bytes,
                            const void *written) {
    if (disk->size < position + bytes) {
        reply(disk, id, EIO, NULL, 0);
        return;
    }
    double arrival = now();
    if (0 < disk->seek_seconds) {
        double seek = position == disk->head ? 0 : disk->seek_seconds;
        disk->bytes.empty_at = fmax(disk->bytes.empty_at, arrival) + seek;
        disk->head = position + bytes;
    }
    double requests = ceil((double)bytes / REQUEST_BYTES_MAX);
    double requests_ready = take_tokens(&disk->requests, requests, arrival);
    double bytes_ready = take_tokens(&disk->bytes, bytes, arrival);
    if (written) {
        memcpy(disk->data + position, written, bytes);
    }
    disk->queue[disk->accepted % TRANSFERS_MAX] = (struct transfer){
        .due = fmax(requests_ready, bytes_ready) + disk->latency_seconds,
        .id = id,
        .position = position,
        .bytes = bytes,
        .is_read = !written,
    };
    disk->accepted++;
}

static void complete_due_transfers(struct disk *disk) {
    for (; disk->completed < disk->accepted; disk->completed++) {
        struct transfer *oldest = &disk->queue[disk->completed % TRANSFERS_MAX];
        if (now() < oldest->due) {
            return;
        }
        if (oldest->is_read) {
            reply(disk, oldest->id, 0, disk->data + oldest->position, oldest->bytes);
        } else {
            struct fuse_write_out body = {.size = oldest->bytes};
            reply(disk, oldest->id, 0, &body, sizeof body);
        }
    }
}

static void reply_to_init(struct disk *disk, uint64_t id) {
    struct fuse_init_out body = {
        .major = 7,
        .minor = 31,
        // Without asynchronous direct I/O, the loop device would send one request at a time.
        .flags = FUSE_ASYNC_DIO | FUSE_ASYNC_READ | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
        .max_write = TRANSFER_BYTES_MAX,
        .max_pages = TRANSFER_BYTES_MAX / getpagesize(),
        .max_background = TRANSFERS_MAX,
        .congestion_threshold = TRANSFERS_MAX,
    };
    reply(disk, id, 0, &body, sizeof body);
}

static void reply_with_attributes(struct disk *disk, uint64_t id) {
    struct fuse_attr_out body = {
        .attr_valid = ATTRIBUTES_VALID_SECONDS,
        .attr = {.ino = FUSE_ROOT_ID, .size = disk->size, .mode = S_IFREG | 0600, .nlink = 1},
    };
    reply(disk, id, 0, &body, sizeof body);
}

static void handle(struct disk *disk, const struct fuse_in_header *header) {
    uint64_t id = header->unique;
    const void *body = header + 1;
    switch (header->opcode) {
    case FUSE_READ: {
        const struct fuse_read_in *request = body;
        accept_transfer(disk, id, request->offset, request->size, NULL);
        break;
    }
    case FUSE_WRITE: {
        const struct fuse_write_in *request = body;
        accept_transfer(disk, id, request->offset, request->size, request + 1);
        break;
    }
    case FUSE_INIT:
        reply_to_init(disk, id);
        break;
    case FUSE_GETATTR:
    case FUSE_SETATTR:
        reply_with_attributes(disk, id);
        break;
    case FUSE_OPEN:
        reply(disk, id, 0, &(struct fuse_open_out){0}, sizeof(struct fuse_open_out));
        break;
    case FUSE_STATFS:
        reply(disk, id, 0, &(struct fuse_statfs_out){0}, sizeof(struct fuse_statfs_out));
        break;
    case FUSE_FSYNC:
    case FUSE_FLUSH:
    case FUSE_RELEASE:
        reply(disk, id, 0, NULL, 0);
        break;
    case FUSE_FORGET:
    case FUSE_INTERRUPT:
        // The kernel expects no reply to these.
        break;
    default:
        reply(disk, id, ENOSYS, NULL, 0);
    }
}

// Sleeps until the oldest transfer is due, or the FUSE device has one of the events.
static void wait_for(struct disk *disk, short events) {
    struct pollfd fuse = {.fd = disk->fuse, .events = events};
    if (disk->completed == disk->accepted) {
        ppoll(&fuse, 1, NULL, NULL);
        return;
    }
    double seconds = fmax(0, disk->queue[disk->completed % TRANSFERS_MAX].due - now());
    struct timespec timeout = {.tv_sec = seconds, .tv_nsec = fmod(seconds, 1) * 1e9};
    ppoll(&fuse, 1, &timeout, NULL);
}

static void serve_until_unmounted(struct disk *disk) {
    static union {
        struct fuse_in_header header;
        char bytes[HEADERS_BYTES_MAX + TRANSFER_BYTES_MAX];
    } request;
    for (;;) {
        complete_due_transfers(disk);
        if (disk->accepted - disk->completed == TRANSFERS_MAX) {
            wait_for(disk, 0);
        } else if (0 < read(disk->fuse, &request, sizeof request)) {
            handle(disk, &request.header);
        } else if (errno == ENODEV) {
            return;
        } else {
            wait_for(disk, POLLIN);
        }
    }
}

// Returns the FUSE device that receives the file's requests.
static int mount_file(const char *path) {
    int fuse = open("/dev/fuse", O_RDWR | O_NONBLOCK);
    if (fuse < 0) {
        err(1, "cannot open /dev/fuse");
    }
    char options[128];
    snprintf(options, sizeof options,
             "fd=%d,rootmode=%o,user_id=0,group_id=0,allow_other,default_permissions",
             fuse, S_IFREG);
    if (mount("model-disk", path, "fuse", MS_NOSUID | MS_NODEV, options) < 0) {
        err(1, "cannot mount %s", path);
    }
    return fuse;
}

static uint64_t positive_number(const char *text) {
    char *end;
    long long number = strtoll(text, &end, 10);
    if (*end || number <= 0) {
        errx(2, "%s is not a positive number", text);
    }
    return number;
}

int main(int count, char **arguments) {
    if (count != 6 && count != 7) {
        errx(2,
             "usage: model-disk FILE MIB LATENCY_US REQUESTS_PER_SECOND MB_PER_SECOND [SEEK_US]");
    }
    static struct disk disk;
    disk.size = positive_number(arguments[2]) << 20;
    disk.latency_seconds = positive_number(arguments[3]) / 1e6;
    disk.requests.tokens_per_second = positive_number(arguments[4]);
    disk.bytes.tokens_per_second = positive_number(arguments[5]) * 1e6;
    disk.seek_seconds = count == 7 ? positive_number(arguments[6]) / 1e6 : 0;
    disk.data = mmap(NULL, disk.size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (disk.data == MAP_FAILED) {
        err(1, "cannot allocate the disk's memory");
    }
    disk.fuse = mount_file(arguments[1]);
    if (daemon(0, 0) < 0) {
        err(1, "cannot continue in the background");
    }
    // Page faults and the default timer slack would add to the modelled latency.
    memset(disk.data, 0, disk.size);
    prctl(PR_SET_TIMERSLACK, 1);
    serve_until_unmounted(&disk);
}
