/*
 * Linked into the static binaries. glibc would otherwise load the modules that the host's
 * /etc/nsswitch.conf names, which are built for the host's glibc and can crash a static binary.
 * The `files` and `dns` modules are part of the C library since glibc 2.34.
 */
#include <features.h>
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "static name resolution needs glibc 2.34 or later"
#endif

__attribute__((constructor)) static void use_built_in_modules(void) {
  __nss_configure_lookup("hosts", "files dns");
  __nss_configure_lookup("passwd", "files");
}
