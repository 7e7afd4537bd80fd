package proc

import (
	"bytes"
	"os"
)

// Children returns the IDs of the calling process's children, including zombies.
func Children() []int { return lister()(os.Getpid()) }

// Descendants returns the descendants of the calling process, each parent before its children. It omits the spared
// processes with their descendants, and can miss a process that starts during the call.
func Descendants(spared map[int]bool) []Process { return descendants(lister(), spared) }

func descendants(children func(pid int) []int, spared map[int]bool) (found []Process) {
	root, seen := os.Getpid(), make(map[int]bool)
	var visit func(parent int)
	visit = func(parent int) {
		for _, pid := range children(parent) {
			if seen[pid] || spared[pid] {
				continue
			}
			// The ID may have been reused since it was listed.
			if p, ok := Find(pid); ok && (p.Parent == root || seen[p.Parent]) {
				seen[pid] = true
				found = append(found, p)
				visit(pid)
			}
		}
	}
	visit(root)
	visit(root) // for the orphans that the root has adopted meanwhile
	return found
}

// lister returns a function that lists the children of a process.
func lister() func(pid int) []int {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil {
		return scan()
	}
	return readChildren
}

// readChildren requires a kernel with CONFIG_PROC_CHILDREN.
func readChildren(pid int) (children []int) {
	tasks := directory(pid) + "/task/"
	for _, thread := range names(tasks) {
		list, _ := os.ReadFile(tasks + thread + "/children") // the thread may have exited
		for child := range bytes.FieldsSeq(list) {
			children = append(children, number(child))
		}
	}
	return children
}

// scan reads the parent of every process on the machine.
func scan() func(pid int) []int {
	children := make(map[int][]int)
	for _, name := range names("/proc") {
		if p, ok := Find(number([]byte(name))); ok {
			children[p.Parent] = append(children[p.Parent], p.ID)
		}
	}
	return func(pid int) []int { return children[pid] }
}

// names lists a directory, which is empty if its process has exited.
func names(path string) []string {
	dir, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer func() { _ = dir.Close() }()
	list, _ := dir.Readdirnames(0)
	return list
}
