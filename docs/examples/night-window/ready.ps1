# Lets machines with the label role=lab change only from 01:00 to 05:00, by their own clock and time zone.
if ($env:PACE_LABEL_role -ne 'lab') { exit 0 }

$hour = (Get-Date).Hour
if ($hour -lt 1 -or $hour -ge 5) {
    'outside 01:00-05:00'
    exit 75
}
