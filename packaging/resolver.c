/* Linked into the static binary: host names come from /etc/hosts and DNS, whatever /etc/nsswitch.conf says.
 *
 * These two sources are part of glibc. For any other one (resolve, myhostname, mdns) a static glibc loads the host's
 * libnss_*.so, and with it the host's libc.so, which crashes unless it has the version that we were linked with. */
#include <nss.h>

__attribute__((constructor)) static void use_the_built_in_resolver(void) {
    __nss_configure_lookup("hosts", "files dns");
}
