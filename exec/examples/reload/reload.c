// A server that reloads its configuration while it handles requests, and crashes under some thread
// schedules. docs/exec/tutorial.md finds the cause with gdb.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

struct config {
    int version;
};

struct config *config;

struct config *load(int version) {
    struct config *loaded = malloc(sizeof *loaded);
    loaded->version = version;
    return loaded;
}

void unload(void) {
    struct config *old = config;
    config = NULL;
    free(old);
}

void *reload(void *unused) {
    for (int version = 2; version <= 20; version++) {
        usleep(1000);
        unload();
        dprintf(STDERR_FILENO, "loading version %d\n", version);
        config = load(version);
    }
    return NULL;
}

void handle(int request) {
    printf("request %d uses version %d\n", request, config->version);
}

int main(void) {
    pthread_t reloader;
    config = load(1);
    pthread_create(&reloader, NULL, reload, NULL);
    for (int request = 1; request <= 20; request++) {
        usleep(1000);
        handle(request);
    }
    return pthread_join(reloader, NULL);
}
