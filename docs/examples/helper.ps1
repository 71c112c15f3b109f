# A provisioning helper reads a machine's id and labels as JSON on stdin, and prints the machine's values as JSON.
# Print nothing else, not even with Write-Host.
$machine = [Console]::In.ReadToEnd() | ConvertFrom-Json

$site = $machine.pace.labels.site
if (-not $site) { $site = 'main' }

@{ configuration = @{ ntp = "ntp.$site.example.com" } } | ConvertTo-Json -Depth 10
