// Linked only into static binaries. Restricts glibc's name lookup to /etc/hosts and DNS, which is
// what etcd uses.
//
// A static program otherwise loads the modules that the host's /etc/nsswitch.conf names, such as
// myhostname, resolve or mdns. These modules bring the host's shared glibc into the process, which
// can crash it. The services "files" and "dns" are part of glibc itself since 2.34.

#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static Quorate needs glibc 2.34 or newer; build on Debian 12, Ubuntu 22.04 or later"
#endif

__attribute__((constructor)) static void use_only_builtin_services(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
}
