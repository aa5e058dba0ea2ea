"""The manual's examples for NUT and apcupsd, extracted from its page."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

_PAGE = Path(__file__).resolve().parents[2] / "docs" / "power.md"


def _block(beginning: str, cluster: str) -> str:
    (text,) = re.findall(rf"^```\w+\n({re.escape(beginning)}.*?)^```", _PAGE.read_text(), re.MULTILINE | re.DOTALL)
    return str(text).replace("--confirm prod", f"--confirm {cluster}")


def nut_command(cluster: str) -> str:
    """Return the command that upsmon passes to a shell."""
    _, command = shlex.split(_block("SHUTDOWNCMD", cluster))
    return command


def apcupsd_script(cluster: str) -> str:
    """Return the content of /etc/apcupsd/doshutdown."""
    return _block("#!/bin/sh", cluster)
