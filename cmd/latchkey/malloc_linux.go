package main

// With cgo, Pebble allocates its block cache with malloc. glibc has up to eight arenas per core, and keeps freed memory in the
// arena that it came from. Goroutines move between threads, so each arena can grow to the size of the cache.
// The limit is set in a constructor because the Go runtime starts threads before any init function runs.

/*
#include <malloc.h>
#include <stdlib.h>

__attribute__((constructor)) static void share_one_arena(void) {
#ifdef M_ARENA_MAX
	if (getenv("MALLOC_ARENA_MAX") == NULL) {
		mallopt(M_ARENA_MAX, 1);
	}
#endif
}
*/
import "C"
