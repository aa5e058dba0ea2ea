"""The named arguments of a source's script file are not visible to other sources."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from pvefleet.facts.pve import ha
from pvefleet.facts.runs import held_run
from pvefleet.facts.sources import Source
from tests.support.local_sources import run_sources
from tests.support.waiting import HANG_TIMEOUT_SECONDS


def test_inline_sources_leave_no_named_arguments_for_later_sources(tmp_path: Path) -> None:
    (tmp_path / "lease").write_text("run\t1\tme\n")
    inline = [
        replace(
            source,
            shell=source.shell.replace(held_run.FOLDER, str(tmp_path)).replace("/etc/pve", str(tmp_path)),
            needs_pmxcfs=False,
        )
        for source in (ha.SOURCES[0], *held_run.SOURCES)
    ]
    before, after = (
        Source(name, "set | grep -o '^[A-Z][A-Z_]*='", HANG_TIMEOUT_SECONDS, quick=True) for name in ("before", "after")
    )

    answers = run_sources(before, *inline, after).by_name

    assert answers["held-run"].stdout.startswith(b"lease run")
    assert b"PATH=" in answers["before"].stdout
    assert answers["after"].stdout.replace(b"OLDPWD=\n", b"") == answers["before"].stdout.replace(b"OLDPWD=\n", b"")
