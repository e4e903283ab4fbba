package race

import (
	"sync"
	"testing"
)

var hits int

func TestLostUpdate(t *testing.T) {
	var group sync.WaitGroup
	for range 2 {
		group.Go(func() { hits++ })
	}
	group.Wait()
	if hits != 2 {
		t.Fatal("an update is lost")
	}
}
