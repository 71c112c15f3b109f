# A provisioning helper reads a machine's id, labels and row as JSON on stdin, and prints the machine's values as JSON.
# Print nothing else, not even with Write-Host.
$machine = [Console]::In.ReadToEnd() | ConvertFrom-Json

$site = $machine.pace.labels.site
if (-not $site) { $site = 'main' }
$values = @{ ntp = "ntp.$site.example.com" }

# A machine gets only what the helper prints, so pass on its row of the inventory.
foreach ($cell in $machine.pace.row.PSObject.Properties) { $values[$cell.Name] = $cell.Value }

@{ configuration = $values } | ConvertTo-Json -Depth 10
