# Waits until no job runs. A GitHub Actions runner starts one Runner.Worker for each job. Name your own program here.
if (Get-Process -Name Runner.Worker -ErrorAction Ignore) {
    'a build is running'
    exit 75
}
