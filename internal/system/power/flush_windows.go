package power

import (
	"errors"
	"strings"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
)

// registryVolume stands for the machine's registry, which has a cache of its own.
const registryVolume = "the registry"

var regFlushKey = windows.NewLazySystemDLL("advapi32.dll").NewProc("RegFlushKey")

// localVolumes returns registryVolume and the volumes on fixed disks. It leaves out removable and network drives.
// A volume's name has the form \\?\Volume{GUID}, which also exists for a volume without a drive letter.
func localVolumes() []string {
	volumes := []string{registryVolume}
	var name [windows.MAX_PATH + 1]uint16
	search, err := windows.FindFirstVolume(&name[0], uint32(len(name)))
	if err != nil {
		return volumes
	}
	defer windows.FindVolumeClose(search)

	for ; err == nil; err = windows.FindNextVolume(search, &name[0], uint32(len(name))) {
		if windows.GetDriveType(&name[0]) == windows.DRIVE_FIXED {
			// With its last backslash, the name would open the root folder instead.
			volumes = append(volumes, strings.TrimSuffix(windows.UTF16ToString(name[:]), `\`))
		}
	}
	return volumes
}

// flushVolume writes the cached data of one result of localVolumes to disk. It needs an administrator's rights.
func flushVolume(volume string) error {
	if volume == registryVolume {
		return errors.Join(flushHive("SOFTWARE"), flushHive("SYSTEM"), flushHive("SAM"))
	}

	name, err := windows.UTF16PtrFromString(volume)
	if err != nil {
		return err
	}
	handle, err := windows.CreateFile(name, windows.GENERIC_WRITE, windows.FILE_SHARE_READ|windows.FILE_SHARE_WRITE,
		nil, windows.OPEN_EXISTING, 0, 0)
	if err != nil {
		return err
	}
	defer windows.CloseHandle(handle)
	return windows.FlushFileBuffers(handle)
}

// flushHive writes one hive to disk. A hive is a part of the registry with a file of its own: SOFTWARE has the
// programs' settings, SYSTEM has the services and drivers, and SAM has the local accounts.
func flushHive(name string) error {
	key, err := registry.OpenKey(registry.LOCAL_MACHINE, name, registry.QUERY_VALUE)
	if err != nil {
		return err
	}
	defer key.Close()

	if status, _, _ := regFlushKey.Call(uintptr(key)); uint32(status) != 0 {
		return windows.Errno(uint32(status))
	}
	return nil
}

// isDiskError reports whether an error of flushVolume means that data has not reached the disk.
// Flush ignores all other errors, such as missing rights.
func isDiskError(err error) bool {
	return errors.Is(err, windows.ERROR_IO_DEVICE) || errors.Is(err, windows.ERROR_CRC) ||
		errors.Is(err, windows.ERROR_DISK_FULL) || errors.Is(err, windows.ERROR_REGISTRY_IO_FAILED)
}

// systemFolders returns the folders whose disks are no data disks.
func systemFolders() []string {
	folder, _ := windows.GetWindowsDirectory()
	return []string{folder, registryVolume}
}

// volumeOf returns the argument of flushVolume for a folder, or "" if the folder is on no local volume.
func volumeOf(folder string) string {
	if folder == registryVolume {
		return folder
	}

	var root, name [windows.MAX_PATH + 1]uint16
	path, err := windows.UTF16PtrFromString(folder)
	if err != nil || windows.GetVolumePathName(path, &root[0], uint32(len(root))) != nil ||
		windows.GetVolumeNameForVolumeMountPoint(&root[0], &name[0], uint32(len(name))) != nil {
		return ""
	}
	return strings.TrimSuffix(windows.UTF16ToString(name[:]), `\`)
}
