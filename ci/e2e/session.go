// Tests Go's samuel/go-zookeeper. `session HOSTS PATH` exercises the client's API under a node,
// prints a line, and continues with the same session after it reads a line from standard input.
package main

import (
	"fmt"
	"os"
	"sort"
	"strings"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

// expect compares `got`, formatted as by Println, with `want`.
func expect(want string, got ...interface{}) {
	if actual := strings.TrimSpace(fmt.Sprintln(got...)); actual != want {
		panic(fmt.Sprintf("%q, expected %q", actual, want))
	}
}

func connect() *zk.Conn {
	hosts := strings.Split(os.Args[1], ",")
	c, _, err := zk.Connect(hosts, 20*time.Second, zk.WithLogInfo(false))
	expect("<nil>", err)
	return c
}

func main() {
	root, open := os.Args[2], zk.WorldACL(zk.PermAll)
	a, b, mine, secret := root+"/a", root+"/b", root+"/mine", root+"/secret"
	c := connect()
	expect("<nil>", c.AddAuth("digest", []byte("ann:owl")))

	// All node types.
	path, err := c.Create(a, []byte("1"), 0, open)
	expect(a+" <nil>", path, err)
	path, err = c.Create(mine, nil, zk.FlagEphemeral, open)
	expect(mine+" <nil>", path, err)
	path, err = c.Create(a+"/n-", nil, zk.FlagSequence, open)
	expect(a+"/n-0000000000 <nil>", path, err)
	path, err = c.Create(a+"/n-", nil, zk.FlagEphemeral|zk.FlagSequence, open)
	expect(a+"/n-0000000001 <nil>", path, err)
	path, err = c.CreateProtectedEphemeralSequential(a+"/n-", nil, open)
	expect("true <nil>", strings.HasSuffix(path, "-n-0000000002"), err)
	expect("<nil>", c.Delete(path, 0))
	_, err = c.Create(mine+"/x", nil, 0, open)
	expect("true", err == zk.ErrNoChildrenForEphemerals)
	_, err = c.Create(a, nil, 0, open)
	expect("true", err == zk.ErrNodeExists)

	// Reads and writes.
	stat, err := c.Set(a, []byte("22"), 0)
	expect("1 2 <nil>", stat.Version, stat.DataLength, err)
	_, err = c.Set(a, nil, 0)
	expect("true", err == zk.ErrBadVersion)
	data, stat, err := c.Get(a)
	expect("22 1 2 <nil>", string(data), stat.Version, stat.NumChildren, err)
	names, _, err := c.Children(a)
	sort.Strings(names)
	expect("[n-0000000000 n-0000000001] <nil>", names, err)
	expect("true", c.Delete(a, -1) == zk.ErrNotEmpty)
	exists, _, err := c.Exists(b)
	expect("false <nil>", exists, err)
	path, err = c.Sync(root)
	expect(root+" <nil>", path, err)

	// Multi-operation transactions.
	results, err := c.Multi(&zk.CheckVersionRequest{Path: a, Version: 1},
		&zk.CreateRequest{Path: b, Acl: open}, &zk.SetDataRequest{Path: b, Data: []byte("b")},
		&zk.DeleteRequest{Path: b, Version: 1})
	expect("4 "+b+" 1 <nil>", len(results), results[1].String, results[2].Stat.Version, err)
	results, err = c.Multi(&zk.SetDataRequest{Path: a, Version: -1}, &zk.DeleteRequest{Path: b})
	expect("true true", results[1].Error == zk.ErrNoNode, err == zk.ErrNoNode)

	// ACLs.
	_, err = c.Create(secret, []byte("owl"), 0, zk.AuthACL(zk.PermAll))
	expect("<nil>", err)
	acl, _, err := c.GetACL(secret)
	expect("true <nil>", acl[0] == zk.DigestACL(zk.PermAll, "ann", "owl")[0], err)
	stranger := connect()
	catchUp := func() { // its server may lag behind
		_, err := stranger.Sync(root)
		expect("<nil>", err)
	}
	catchUp()
	_, _, err = stranger.Get(secret)
	expect("true", err == zk.ErrNoAuth)
	stat, err = c.SetACL(secret, zk.WorldACL(zk.PermRead), 0)
	expect("1 <nil>", stat.Aversion, err)
	catchUp()
	data, _, err = stranger.Get(secret)
	expect("owl <nil>", string(data), err)

	// All watch types: first without a server restart before the event, then with one.
	for _, restart := range []bool{false, true} {
		_, _, changed, err := c.GetW(a)
		expect("<nil>", err)
		_, _, children, err := c.ChildrenW(root)
		expect("<nil>", err)
		_, _, created, err := c.ExistsW(b)
		expect("<nil>", err)
		if restart {
			session := c.SessionID()
			fmt.Println("ready")
			fmt.Scanln()
			for c.State() != zk.StateHasSession || stranger.State() != zk.StateHasSession {
				time.Sleep(50 * time.Millisecond)
			}
			expect(fmt.Sprint(session), c.SessionID())
			exists, stat, err := stranger.Exists(mine)
			expect(fmt.Sprint(true, session, nil), exists, stat.EphemeralOwner, err)
		}
		_, err = c.Set(a, nil, -1)
		expect("<nil>", err)
		event := <-changed
		expect("EventNodeDataChanged "+a, event.Type, event.Path)
		_, err = c.Create(b, nil, 0, open)
		expect("<nil>", err)
		event = <-created
		expect("EventNodeCreated "+b, event.Type, event.Path)
		event = <-children
		expect("EventNodeChildrenChanged "+root, event.Type, event.Path)
		expect("<nil>", c.Delete(b, -1))
	}
	c.Close()
	stranger.Close()
}
