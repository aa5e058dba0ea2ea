"""Answer a command line that the operator has guessed: run an alias, or suggest the intended command."""
