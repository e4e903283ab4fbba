// Prints addresses, a schedule and the order of a map, whose hash function depends on the CPU.
package main

import (
	"fmt"
	"runtime"
)

func main() {
	results := make(chan string)
	for i := 0; i < 20; i++ {
		go func(i int) { results <- fmt.Sprintf("%d at %p", i, make([]byte, 1<<i)) }(i)
	}
	arrivals := map[string]int{}
	for i := 0; i < 20; i++ {
		arrivals[<-results] = i
	}
	runtime.GC()
	for result, arrival := range arrivals {
		fmt.Println(result, arrival)
	}
	panic("the end")
}
