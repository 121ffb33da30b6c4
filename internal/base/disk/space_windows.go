package disk

import "golang.org/x/sys/windows"

// Space returns the used and the free bytes of dir's disk.
func Space(dir string) (used, free int64, err error) {
	name, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return 0, 0, err
	}
	var available, total, all uint64
	if err := windows.GetDiskFreeSpaceEx(name, &available, &total, &all); err != nil {
		return 0, 0, err
	}
	return int64(total - all), int64(available), nil
}
