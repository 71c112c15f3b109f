@echo off
rem Installs the msi of pace-node that is in this folder, even if it is older. Keep one for each processor type.
rem The file must keep its name, such as pace-node-1.2.3-amd64.msi.
setlocal
cd /d "%~dp0"
setlocal EnableDelayedExpansion

rem If git ignores these files, a fresh clone has none. The machine then keeps its version.
if not exist pace-node-*.msi (
    echo this bundle has no pace-node, so the installed version stays
    exit /b 0
)

rem pace-node --version prints a line such as: pace-node 1.2.3 windows/amd64
for /f "tokens=2,4 delims=/ " %%a in ('pace-node --version') do (
    set installed=%%a
    set arch=%%b
)

set count=0
for %%f in (pace-node-*-%arch%.msi) do (
    set package=%%f
    set /a count+=1
)
if not %count%==1 (
    echo the bundle needs exactly one package for this machine: pace-node-VERSION-%arch%.msi
    exit /b 1
)
if "%package%"=="pace-node-%installed%-%arch%.msi" exit /b 0

rem Status 1618 means that another install is running, such as an update of Windows. Wait up to ten minutes for it.
set status=1618
for /l %%i in (1,1,20) do (
    if !status!==1618 (
        start /wait msiexec /i %package% /qn PACE_DOWNGRADE=1
        set status=!errorlevel!
    )
    if !status!==1618 ping -n 31 127.0.0.1 >nul
)

rem If the new version does not start, Windows Installer puts the old one back. So the version says whether it worked.
rem Do not pass on status 3010. It would reboot the machine only because somebody has pacectl open.
for /f "tokens=2" %%a in ('pace-node --version') do set installed=%%a
if "%package%"=="pace-node-%installed%-%arch%.msi" exit /b 0
echo cannot install %package%: msiexec exited with status %status%, and version %installed% is installed
exit /b 1
