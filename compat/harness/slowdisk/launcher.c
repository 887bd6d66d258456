// Runs the program in SLOW_DISK_PROGRAM with a disk whose syncs take as many milliseconds as the
// file in SLOW_DISK_FILE says at the moment. The program keeps this process id and the arguments.
//
// Go makes system calls without the C library, so LD_PRELOAD cannot delay etcd. Instead a seccomp
// filter passes fsync and fdatasync to a child process, which waits and then reports success. The
// real disk is not synced: that would add the delays of other programs, and a killed process loses
// nothing without it. Needs Linux 5.19, and no privileges.
//
// While the directory in SLOW_DISK_SYNCED exists, a sync also copies its file there, under a lock on
// that directory. ../power.go uses the copies to discard what was not synced.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// More than the number of syncs that a member has in progress at once.
enum { SYNCS_MAX = 6, POLL_MICROSECONDS = 20000, BLOCK_BYTES = 64 << 10 };

static int listener;

static void fail(const char *step) {
	perror(step);
	_exit(125);
}

static long now_ms(void) {
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static long delay_ms(void) {
	long delay = 0;
	FILE *file = fopen(getenv("SLOW_DISK_FILE"), "r");
	if (!file) return 0;
	if (fscanf(file, "%ld", &delay) != 1) delay = 0;
	fclose(file);
	return delay;
}

// Returns the offset after which a file has only holes, such as the preallocated part of a log.
static off_t data_end(int file) {
	off_t end = 0;
	for (off_t data; (data = lseek(file, end, SEEK_DATA)) >= 0;) {
		off_t hole = lseek(file, data, SEEK_HOLE);
		if (hole < 0) break; // the file has just been truncated
		end = hole;
	}
	return end;
}

static void copy_changes(int file, int copy, off_t size) {
	// Reading ahead would turn preallocated space into data.
	posix_fadvise(file, 0, 0, POSIX_FADV_RANDOM);
	if (ftruncate(copy, size) != 0) fail("slow disk: resizing a copy");
	off_t end = data_end(file), copy_end = data_end(copy);
	if (end < copy_end) end = copy_end;
	if (end > size) end = size;
	char new[BLOCK_BYTES], old[BLOCK_BYTES];
	for (off_t at = 0; at < end; at += BLOCK_BYTES) {
		ssize_t count = pread(file, new, end - at < BLOCK_BYTES ? end - at : BLOCK_BYTES, at);
		if (count < 0 || pread(copy, old, count, at) != count) fail("slow disk: reading");
		if (memcmp(new, old, count) != 0 && pwrite(copy, new, count, at) != count) fail("slow disk: copying");
	}
}

// Copies the file of a sync into the directory. A name would change with a rename, and an inode
// number is used again, so the copy is named after the inode and its time of birth.
static void copy_synced(int directory, struct seccomp_notif *request) {
	char path[64], name[64];
	snprintf(path, sizeof path, "/proc/%u/fd/%d", request->pid, (int)request->data.args[0]);
	struct statx info;
	int file = -1;
	if (statx(AT_FDCWD, path, 0, STATX_BASIC_STATS | STATX_BTIME, &info) == 0) {
		if (!S_ISREG(info.stx_mode)) return;
		file = open(path, O_RDONLY);
	}
	if (file < 0) {
		if (errno == ENOENT || errno == ESRCH) return; // the caller has been killed
		if (ioctl(listener, SECCOMP_IOCTL_NOTIF_ID_VALID, &request->id) != 0) return;
		fail("slow disk: opening a synced file");
	}
	snprintf(name, sizeof name, "%llu-%lld-%u", info.stx_ino, info.stx_btime.tv_sec, info.stx_btime.tv_nsec);
	int copy = openat(directory, name, O_RDWR | O_CREAT, 0600);
	if (copy >= 0) {
		copy_changes(file, copy, info.stx_size);
		close(copy);
	} else if (errno != ENOENT) { // the directory has just been removed
		fail("slow disk: creating a copy");
	}
	close(file);
}

static void *serve(void *unused) {
	for (;;) {
		struct seccomp_notif request = {0};
		// Fails if a signal has interrupted the caller, which then calls again.
		if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &request) != 0) {
			usleep(1000);
			continue;
		}
		for (long start = now_ms(); now_ms() - start < delay_ms();) usleep(POLL_MICROSECONDS);
		int directory = open(getenv("SLOW_DISK_SYNCED"), O_RDONLY | O_DIRECTORY);
		if (directory >= 0) {
			if (flock(directory, LOCK_EX) != 0) fail("slow disk: flock");
			copy_synced(directory, &request);
			close(directory);
		}
		struct seccomp_notif_resp response = {.id = request.id};
		ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
	}
	return unused;
}

int main(int argc, char **argv) {
	struct sock_filter rules[] = {
		BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
		BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
		BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
	};
	struct sock_fprog filter = {sizeof rules / sizeof rules[0], rules};
	// As on a real disk, only a fatal signal interrupts a sync.
	int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
	if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0) fail("slow disk: prctl");
	listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
	if (listener < 0) fail("slow disk: seccomp notifications need Linux 5.19");

	pid_t parent = getpid(), child = fork();
	if (child < 0) fail("slow disk: fork");
	if (child == 0) {
		prctl(PR_SET_PDEATHSIG, SIGKILL);
		if (getppid() != parent) return 0;
		pthread_t thread;
		for (int i = 1; i < SYNCS_MAX; i++) pthread_create(&thread, NULL, serve, NULL);
		serve(NULL);
	}
	argv[0] = getenv("SLOW_DISK_PROGRAM");
	execv(argv[0], argv);
	fail(argv[0]);
}
