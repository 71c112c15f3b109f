version: "2"

linters:
  default: none
  enable: [errcheck, govet, ineffassign, lll, nilnesserr, staticcheck, unparam, unused]
  settings:
    errcheck:
      exclude-functions:
        # This fails only if the reader has gone, and then nobody is left to tell.
        - (net/http.ResponseWriter).Write
        # These release a handle, as Close does.
        - golang.org/x/sys/windows.CloseHandle
        - golang.org/x/sys/windows.CloseServiceHandle
        - golang.org/x/sys/windows.CancelMibChangeNotify2
    lll:
      line-length: 120
      tab-width: 4
    staticcheck:
      # Staticcheck's own defaults, and a comment for every package.
      checks: [all, -QF*, -SA9003, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]
  # Exclude by text, and not with nolint comments. A cached finding may name a file of a checkout that is gone.
  exclusions:
    generated: disable
    # This allows unchecked errors of Close, of printing, and of removing a temporary file.
    presets: [std-error-handling]
    rules:
      # Setting a deadline fails only on a closed connection, which the next read or write reports.
      - {linters: [errcheck], text: 'Set(Read|Write)?Deadline` is not checked'}
      # A test notices a failed step by its result.
      - {linters: [errcheck], path: '_test\.go$|(^|/)test/'}
      # A test reads better if it names its values, even if all tests use the same.
      - {linters: [unparam], path: '_test\.go$|(^|/)test/'}
      # A hostile voter can still send this field.
      - {linters: [staticcheck], text: 'SA1019: .*\.Candidate is deprecated'}
      # x/sys has no wrapper for the fsctl of macOS.
      - {linters: [staticcheck], text: 'SA1019: .*unix\.SYS_FSCTL is deprecated'}

formatters:
  enable: [gofmt]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
