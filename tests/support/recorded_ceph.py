"""Answers of Ceph 18.2.7 to ``ok-to-stop`` for pve01, recorded in several states of a three-node cluster."""

from __future__ import annotations

from pathlib import Path

_FIXTURES = Path(__file__).parents[1] / "fixtures/ceph-18.2/ok-to-stop"


def ok_to_stop(state: str, daemons: str) -> tuple[int, str, str]:
    """Return exit code, stdout and stderr. *daemons* is ``osds`` or ``monitors``."""
    paths = (_FIXTURES / f"{state}.stop-{daemons}-pve01.{suffix}" for suffix in ("rc", "out", "err"))
    code, out, err = (path.read_text() if path.exists() else "" for path in paths)
    return int(code), out, err
