// Usage: writer METHOD FIFO
//
// Writes each byte that arrives at the FIFO over the first byte of the file `data` in its state directory, and is otherwise idle.
// After its start it never opens, closes or resizes the file, which would raise an inotify event.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <linux/io_uring.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define REQUIRE(condition) ((condition) ? (void)0 : err(1, "%s", #condition))

static int fifo, file;
static char byte;

static int next_byte(void) { return read(fifo, &byte, 1) == 1; }

static void *map(int descriptor, off_t offset) {
    void *page = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, descriptor, offset);
    REQUIRE(page != MAP_FAILED);
    return page;
}

static void with_pwrite(void) {
    while (next_byte()) REQUIRE(pwrite(file, &byte, 1, 0) == 1);
}

static void with_mapping(void) {
    volatile char *page = map(file, 0);
    // Now only /proc/PID/maps shows that the file is in use.
    close(file);
    while (next_byte()) *page = byte;
}

static void with_aio(void) {
    aio_context_t context = 0;
    REQUIRE(syscall(SYS_io_setup, 1, &context) == 0);
    while (next_byte()) {
        struct iocb request = {.aio_lio_opcode = IOCB_CMD_PWRITE, .aio_fildes = file, .aio_buf = (uintptr_t)&byte, .aio_nbytes = 1};
        struct iocb *requests[] = {&request};
        struct io_event done;
        REQUIRE(syscall(SYS_io_submit, context, 1L, requests) == 1);
        REQUIRE(TEMP_FAILURE_RETRY(syscall(SYS_io_getevents, context, 1L, 1L, &done, NULL)) == 1 && done.res == 1);
    }
}

static void with_io_uring(int is_registered) {
    struct io_uring_params params = {0};
    int ring = syscall(SYS_io_uring_setup, 1, &params);
    REQUIRE(ring >= 0);
    char *queues = map(ring, IORING_OFF_SQ_RING);
    _Atomic unsigned *submitted = (void *)(queues + params.sq_off.tail), *seen = (void *)(queues + params.cq_off.head);
    _Atomic unsigned *completed = (void *)(queues + params.cq_off.tail);
    struct io_uring_cqe *results = (void *)(queues + params.cq_off.cqes);
    struct io_uring_sqe *request = map(ring, IORING_OFF_SQES);
    *request = (struct io_uring_sqe){.opcode = IORING_OP_WRITE, .fd = file, .addr = (uintptr_t)&byte, .len = 1};
    if (is_registered) {
        // The ring keeps the file open, and /proc/PID/fd no longer shows it.
        REQUIRE(syscall(SYS_io_uring_register, ring, IORING_REGISTER_FILES, &file, 1) == 0);
        close(file);
        request->fd = 0;
        request->flags = IOSQE_FIXED_FILE;
    }
    while (next_byte()) {
        ++*submitted;
        REQUIRE(syscall(SYS_io_uring_enter, ring, 1, 0, 0, NULL, 0L) == 1);
        while (*seen == *completed) syscall(SYS_io_uring_enter, ring, 0, 1, IORING_ENTER_GETEVENTS, NULL, 0L);
        REQUIRE(results[(*seen)++ % params.cq_entries].res == 1);
    }
}

int main(int count, char **args) {
    REQUIRE(count == 3 && chdir(getenv("QUORATE_STATE_DIR")) == 0);
    REQUIRE((fifo = open(args[2], O_RDWR)) >= 0);
    REQUIRE((file = open("data", O_RDWR | O_CREAT, 0644)) >= 0 && ftruncate(file, 1) == 0);
    if (!strcmp(args[1], "pwrite")) with_pwrite();
    if (!strcmp(args[1], "mapping")) with_mapping();
    if (!strcmp(args[1], "non-dumpable") && prctl(PR_SET_DUMPABLE, 0L) == 0) with_mapping();
    if (!strcmp(args[1], "aio")) with_aio();
    if (!strcmp(args[1], "io_uring")) with_io_uring(0);
    if (!strcmp(args[1], "io_uring-registered")) with_io_uring(1);
    errx(2, "cannot write with %s", args[1]);
}
