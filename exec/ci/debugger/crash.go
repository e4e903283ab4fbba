// One thread counts through a pointer, which another thread clears after the twentieth tick.
package main

import (
	"runtime"
	"syscall"
	"time"
)

var ticks int64
var target = &ticks

func tick(round int64) {
	doubled := 2 * round
	*target += 1 + doubled%2
}

func clear() {
	limit := int64(20)
	for ticks < limit {
		time.Sleep(10 * time.Millisecond)
	}
	target = nil
	// A goroutine in a system call stays on its thread, where gdb sees it.
	for {
		syscall.Pause()
	}
}

func main() {
	runtime.LockOSThread()
	go clear()
	for round := int64(0); ; round++ {
		time.Sleep(100 * time.Millisecond)
		tick(round)
	}
}
