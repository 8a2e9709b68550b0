// A name service for LD_PRELOAD. A name that ends in ".test" is a file in the folder $TEST_NAMES,
// which holds the seconds that a lookup takes, and then the addresses.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **found) {
    typeof(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    const char *suffix = name ? strrchr(name, '.') : NULL;
    if (!suffix || strcmp(suffix, ".test")) return real(name, service, hints, found);

    char path[4096], address[64];
    snprintf(path, sizeof path, "%s/%s", getenv("TEST_NAMES"), name);
    FILE *file = fopen(path, "r");
    if (!file) return EAI_NONAME;
    unsigned seconds;
    if (fscanf(file, "%u", &seconds) == 1) sleep(seconds);
    struct addrinfo **end = found;
    while (fscanf(file, "%63s", address) == 1 && !real(address, service, hints, end))
        while (*end) end = &(*end)->ai_next;
    fclose(file);
    return end == found ? EAI_AGAIN : 0;
}
