# Reports the model and the serial number on Windows.
$ErrorActionPreference = 'Stop'
"model=$((Get-CimInstance Win32_ComputerSystem).Model)"
"serial=$((Get-CimInstance Win32_BIOS).SerialNumber)"
