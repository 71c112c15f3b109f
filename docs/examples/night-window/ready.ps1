# Lets machines with the label role=lab change only between two whole hours, by their own clock and time zone.
# The window may cross midnight, as from 22 to 5. With equal hours, it is always open.
$from = 1
$to = 5

if ($env:PACE_LABEL_role -ne 'lab') { exit 0 }

$hour = (Get-Date).Hour
if ($from -lt $to) {
    if ($hour -ge $from -and $hour -lt $to) { exit 0 }
} elseif ($hour -ge $from -or $hour -lt $to) {
    exit 0
}
'outside {0:00}:00-{1:00}:00' -f $from, $to
exit 75
