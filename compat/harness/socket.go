package harness

import (
	"encoding/binary"
	"strconv"

	"golang.org/x/sys/unix"
)

// lookUpSocket asks the kernel for the inode of one loopback connection (sock_diag(7)). This is much
// cheaper than reading /proc/net/tcp, which lists all sockets. It returns "" if the kernel does not say.
func lookUpSocket(local, remote int) string {
	// Offsets in a netlink header that is followed by inet_diag_req_v2 or by inet_diag_msg.
	const (
		typeAt, flagsAt, familyAt, statesAt = 4, 6, 16, 20
		portsAt, sourceAt, destinationAt    = 24, 28, 44
		cookieAt, requestBytes, inodeAt     = 64, 72, 84
	)
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return ""
	}
	defer unix.Close(fd)
	native, loopback := binary.NativeEndian, []byte{127, 0, 0, 1}
	request := make([]byte, requestBytes)
	native.PutUint32(request, requestBytes)
	native.PutUint16(request[typeAt:], unix.SOCK_DIAG_BY_FAMILY)
	native.PutUint16(request[flagsAt:], unix.NLM_F_REQUEST)
	copy(request[familyAt:], []byte{unix.AF_INET, unix.IPPROTO_TCP})
	native.PutUint32(request[statesAt:], ^uint32(0)) // any state
	binary.BigEndian.PutUint16(request[portsAt:], uint16(local))
	binary.BigEndian.PutUint16(request[portsAt+2:], uint16(remote))
	copy(request[sourceAt:], loopback)
	copy(request[destinationAt:], loopback)
	native.PutUint64(request[cookieAt:], ^uint64(0)) // any cookie
	if _, err := unix.Write(fd, request); err != nil {
		return ""
	}
	response := make([]byte, 1024)
	count, err := unix.Read(fd, response)
	if err != nil || count < inodeAt+4 || native.Uint16(response[typeAt:]) != unix.SOCK_DIAG_BY_FAMILY {
		return ""
	}
	return strconv.FormatUint(uint64(native.Uint32(response[inodeAt:])), 10)
}
