# Waits until no job runs. A GitHub Actions runner starts one Runner.Worker for each job. Name your own program here.
$program = 'Runner.Worker'

if (Get-Process -Name ($program -replace '\.exe$') -ErrorAction Ignore) {
    'a build is running'
    exit 75
}
