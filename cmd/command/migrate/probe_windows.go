package migrate

import "golang.org/x/sys/windows"

// errRefused is the error of a refused connection. Windows never returns syscall.ECONNREFUSED.
const errRefused = windows.WSAECONNREFUSED
