// Runs the program in SLOW_DISK_PROGRAM with a disk whose syncs take as many milliseconds as the
// file in SLOW_DISK_FILE says at the moment. The program keeps this process id and the arguments.
//
// Go makes system calls without the C library, so LD_PRELOAD cannot delay etcd. Instead a seccomp
// filter passes fsync and fdatasync to a child process, which waits and then reports success. The
// real disk is not synced: that would add the delays of other programs, and a killed process loses
// nothing without it. Needs Linux 5.19, and no privileges.
#define _GNU_SOURCE
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// More than the number of syncs that a member has in progress at once.
enum { SYNCS_MAX = 6, POLL_MICROSECONDS = 20000 };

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

static void *serve(void *unused) {
	for (;;) {
		struct seccomp_notif request = {0};
		// Fails if a signal has interrupted the caller, which then calls again.
		if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &request) != 0) {
			usleep(1000);
			continue;
		}
		for (long start = now_ms(); now_ms() - start < delay_ms();) usleep(POLL_MICROSECONDS);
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
