#!/bin/sh
# ssh runs this program with its prompt as the argument. pvefleet reads the prompt and writes the answer to a FIFO.
[ "${SSH_ASKPASS_PROMPT:-}" != none ] || exit 0
printf '\n%s%s\n' "$PVEFLEET_PROMPT_MARK" "$(printf %s "$1" | tr '\r\n' '  ')" >&2
IFS= read -r answer <"$PVEFLEET_ANSWERS" && printf '%s\n' "$answer"
