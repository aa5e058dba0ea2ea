"""Types and helpers that every package uses: errors and exit codes, Finding, the Node protocol and formatting."""
