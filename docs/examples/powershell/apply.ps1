# Writes a settings file for an application. It runs as LocalSystem, in Windows PowerShell 5.1.
# A failing cmdlet stops the script. A failing program does not, so test $LASTEXITCODE after each one.
$folder = Join-Path $env:ProgramFiles 'Example'
New-Item -ItemType Directory -Force $folder | Out-Null

@{ name = $env:PACE_NAME; role = $env:PACE_LABEL_role } |
    ConvertTo-Json |
    Set-Content -Encoding UTF8 (Join-Path $folder 'settings.json')
"Configured $env:PACE_NAME"

# Install the package beside this script, if there is one. Without -Wait, PowerShell would not wait for msiexec.
# Status 3010 asks for a reboot. Most packages refuse to replace a newer version, so a rollback past an upgrade fails.
if (Test-Path example.msi) {
    $installer = Start-Process msiexec.exe '/i example.msi /qn /norestart' -Wait -PassThru
    exit $installer.ExitCode
}
