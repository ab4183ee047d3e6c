package hosts

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Disk delays fsync and fdatasync through seccomp_unotify(2). A preloaded library would miss etcd, which has no C library.
type Disk struct{ slow atomic.Pointer[slowdown] }

type slowdown struct {
	lasting context.Context
	delay   time.Duration
	syncs   atomic.Int64
}

// Slow delays every sync until the returned function is called, which reports their number.
func (d *Disk) Slow(delay time.Duration) (heal func() int64) {
	lasting, end := context.WithCancel(context.Background())
	slow := &slowdown{lasting: lasting, delay: delay}
	d.slow.Store(slow)
	return func() int64 {
		d.slow.Store(nil)
		end()
		return slow.syncs.Load()
	}
}

// attach intercepts the syncs of the processes that the calling thread starts.
func (d *Disk) attach() error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// As on a real disk, a signal that has a handler does not interrupt the wait.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return fmt.Errorf("seccomp: %w", errno)
	}
	go d.serve(listener)
	return nil
}

func (d *Disk) serve(listener uintptr) {
	var delayed sync.WaitGroup
	defer unix.Close(int(listener))
	defer delayed.Wait()
	for {
		ready := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, -1); err != nil {
			continue
		}
		if ready[0].Revents&unix.POLLHUP != 0 {
			return
		}
		var request struct {
			id uint64
			_  [72]byte
		}
		// Both ioctls fail if the caller was killed meanwhile.
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&request))); errno != 0 {
			continue
		}
		if slow := d.slow.Load(); slow == nil {
			proceed(listener, request.id)
		} else {
			slow.syncs.Add(1)
			delayed.Go(func() {
				select {
				case <-time.After(slow.delay):
				case <-slow.lasting.Done():
				}
				proceed(listener, request.id)
			})
		}
	}
}

func proceed(listener uintptr, id uint64) {
	response := struct {
		id, _    uint64
		_, flags uint32
	}{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	for errno := unix.EINTR; errno == unix.EINTR; {
		_, _, errno = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response)))
	}
}
