"""Runs a command on a node, and removes the command's secret standard input from its output.

The arguments are the command. Its input and its unfiltered output exist only in memory.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Collection
from contextlib import suppress

HIDDEN = b"<redacted>"
_MIN_LENGTH = 4
"""A shorter text is hidden only as a whole word, because it is part of many others."""
_POLL_SECONDS = 0.2
_SETTING = re.compile(rb"(?:export )?\w+ *= *['\"]?([^=].*?)['\"]?")


def secrets_of(secret_input: bytes) -> set[bytes]:
    """Return the texts to hide: each line of the input, and the value of each ``KEY=VALUE`` line."""
    lines = {line.strip() for line in secret_input.splitlines()} - {b""}
    return lines | {setting[1] for line in lines if (setting := _SETTING.fullmatch(line))}


def hide(output: bytes, secrets: Collection[bytes]) -> bytes:
    """Return *output* with a marker in place of each secret."""
    patterns = []
    for secret in sorted((secret for secret in secrets if secret in output), key=len, reverse=True):
        pattern = re.escape(secret)
        patterns.append(pattern if len(secret) >= _MIN_LENGTH else rb"(?<!\w)" + pattern + rb"(?!\w)")
    return re.sub(b"|".join(patterns), HIDDEN, output) if patterns else output


def _partial_secret(line: bytes, secrets: Collection[bytes]) -> bytes:
    """Return the longest end of the unfinished *line* with which a secret begins."""
    longest = min(len(line), max(map(len, secrets), default=0))
    ends = (line[-length:] for length in range(longest, 0, -1))
    return next((end for end in ends if any(secret.startswith(end) for secret in secrets)), b"")


def main() -> int:
    """Return the command's exit status, as a shell reports it."""
    # The signal also reaches the command, whose last output must still be passed on.
    signal.signal(signal.SIGTERM, lambda *_: None)
    with open(0, "rb") as standard_input:
        secret_input = standard_input.read()
    secrets = secrets_of(secret_input)
    # With pipes, a daemon that the command starts would block this program, or die when this program exits.
    with os.fdopen(os.memfd_create("input"), "w+b") as source, os.fdopen(os.memfd_create("output"), "ab") as output:
        source.write(secret_input)
        source.seek(0)
        process = subprocess.Popen(sys.argv[1:], stdin=source, stdout=output, stderr=output)
        passed_on, has_ended, last_byte = 0, False, b"\n"
        while not has_ended:
            with suppress(subprocess.TimeoutExpired):
                process.wait(_POLL_SECONDS)
            has_ended = process.returncode is not None
            text = os.pread(output.fileno(), os.fstat(output.fileno()).st_size, passed_on)
            unfinished = text.rpartition(b"\n")[2]
            partial = _partial_secret(unfinished, secrets)
            if partial and not has_ended:
                text = text.removesuffix(unfinished)
            elif len(partial) >= _MIN_LENGTH:
                secrets.add(partial)
            passed_on += len(text)
            last_byte = text[-1:] or last_byte
            ending = b"\n" if has_ended and last_byte != b"\n" else b""
            # A full disk must not end this program before the command.
            with suppress(OSError):
                os.write(1, hide(text, secrets) + ending)
    return process.returncode if process.returncode >= 0 else 128 - process.returncode
