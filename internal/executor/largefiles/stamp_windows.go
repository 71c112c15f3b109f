package largefiles

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"unsafe"

	"golang.org/x/sys/windows"
)

// fileBasicInfo is FILE_BASIC_INFO.
type fileBasicInfo struct {
	CreationTime, LastAccessTime, LastWriteTime, ChangeTime int64
	FileAttributes                                          uint32
	_                                                       uint32
}

// StampOf does not follow a symbolic link at path.
func StampOf(path string) (Stamp, error) {
	const shareAll = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	file, err := openHandle(path, windows.FILE_READ_ATTRIBUTES|windows.READ_CONTROL, shareAll)
	if err != nil {
		return Stamp{}, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer windows.CloseHandle(file)

	var info windows.ByHandleFileInformation
	var basic fileBasicInfo
	security, err := windows.GetSecurityInfo(file, windows.SE_FILE_OBJECT,
		windows.OWNER_SECURITY_INFORMATION|windows.DACL_SECURITY_INFORMATION)
	err = errors.Join(err, windows.GetFileInformationByHandle(file, &info), windows.GetFileInformationByHandleEx(
		file, windows.FileBasicInfo, (*byte)(unsafe.Pointer(&basic)), uint32(unsafe.Sizeof(basic))))
	if err != nil {
		return Stamp{}, &fs.PathError{Op: "stat", Path: path, Err: err}
	}

	// Windows sets the attribute "archive" when a file gets a new name, and backup programs clear it.
	attributes := info.FileAttributes & (windows.FILE_ATTRIBUTE_READONLY | windows.FILE_ATTRIBUTE_REPARSE_POINT)
	return Stamp{
		Inode:    uint64(info.FileIndexHigh)<<32 | uint64(info.FileIndexLow),
		Access:   fmt.Sprintf("%.16x %x", sha256.Sum256([]byte(security.String())), attributes),
		Size:     int64(info.FileSizeHigh)<<32 | int64(info.FileSizeLow),
		Modified: basic.LastWriteTime, Links: uint64(info.NumberOfLinks), Changed: basic.ChangeTime,
	}, nil
}

// IsOpenForWriting reports whether any process can still write to a file.
// Windows does not open such a file for a reader who refuses to share it with writers.
func IsOpenForWriting(path string) bool {
	file, err := openHandle(path, windows.GENERIC_READ, windows.FILE_SHARE_READ|windows.FILE_SHARE_DELETE)
	if err == nil {
		windows.CloseHandle(file)
	}
	return err != nil
}

// openHandle opens an absolute path of any length.
func openHandle(path string, access, share uint32) (windows.Handle, error) {
	if len(path) > 1 && path[1] == ':' { // it starts with a drive
		path = `\\?\` + path
	}
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return windows.InvalidHandle, err
	}
	return windows.CreateFile(name, access, share, nil, windows.OPEN_EXISTING, windows.FILE_FLAG_OPEN_REPARSE_POINT, 0)
}
