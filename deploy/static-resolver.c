// Linked only into static binaries. Restricts glibc's name lookup to /etc/hosts and DNS, which is
// what etcd uses.
//
// A static program otherwise loads the modules that the host's /etc/nsswitch.conf names, such as
// myhostname, resolve or mdns. These modules bring the host's shared glibc into the process, which
// can crash it. The services "files" and "dns" are part of glibc itself since 2.34.

#include <nss.h>
#include <string.h>
#include <sys/random.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static Quorate needs glibc 2.34 or newer; build on Debian 12, Ubuntu 22.04 or later"
#endif

__attribute__((constructor)) static void use_only_builtin_services(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
}

// The getrandom crate, from which DNS queries get their IDs, looks its function up with dlsym. That
// finds nothing in a static program, and the fallback panics in a root without /dev/urandom.
void *__real_dlsym(void *handle, const char *name);

void *__wrap_dlsym(void *handle, const char *name) {
    return strcmp(name, "getrandom") == 0 ? (void *)getrandom : __real_dlsym(handle, name);
}
