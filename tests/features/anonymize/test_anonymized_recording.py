"""Tests of ``--record DIR --anonymize``. The masking is tested in tests/features/anonymize."""

from __future__ import annotations

import tempfile
from dataclasses import replace
from pathlib import Path

import pytest
from invoke.config import Config
from invoke.exceptions import Exit

from fabfile import ns
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.context import FleetContext
from pvefleet.cli.on_node import recorded_fleet
from pvefleet.facts.replay import recording
from pvefleet.features.anonymize import outputs
from pvefleet.features.status import check_command
from tests.core.findings.cases.common import with_guests
from tests.released.reports import OWN_RUNBOOK, recorded_reports, unpack
from tests.support.fleets import fleet_of

RELEASE = Path(__file__).parents[2] / "fixtures/released/f03f8867"
SAME = "the replay gives the same finding codes"


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Run in *tmp_path*, and return the directory for temporary files."""
    (tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temporary"))
    monkeypatch.chdir(tmp_path)
    return tmp_path / "temporary"


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str]):
    """Return a function that runs a command on a cluster with a dead node, and returns its exit code and output."""

    def run_command(line: str, *more: str) -> tuple[int, str]:
        world, commands, argv = with_guests(), ChildCommands(ns), [*line.split(), *more]
        world.kill("pve02")
        live, options = replace(fleet_of(world), is_for_report=True), commands.parse(argv)
        context = FleetContext(Config(lazy=True), recorded_fleet(live.environment, options) or live, commands)
        try:
            code = ns[argv[0]](context, **options)
        except Exit as ended:
            code = ended.code
        return code, " ".join("".join(capsys.readouterr()).split())

    return run_command


def content_of(directory: str) -> bytes:
    return b"".join(bytes(file) + file.read_bytes() for file in Path(directory).rglob("*.*"))


def test_a_live_report_is_recorded_with_pseudonyms(run, temporary: Path) -> None:
    code, output = run("cluster.status --record new --anonymize")
    replay_code, replayed = run("cluster.status --replay new")

    assert SAME in output
    assert "pve02 is anon002" in output
    assert replay_code == code != 0
    assert "anon002" in replayed
    assert b"pve0" not in content_of("new")
    assert not any(temporary.iterdir())


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(set(recorded_reports(RELEASE)) - {"cluster.logs", "node.why", OWN_RUNBOOK}))
def test_a_released_recording_is_anonymized_with_the_same_finding_codes(run, name: str) -> None:
    argv = unpack(RELEASE, name, Path()).argv

    _, output = run(*argv, "--replay", name, "--record", "new", "--anonymize", "--json")

    assert SAME in output, output[-500:]
    assert "left out, because" not in output, output[-500:]
    assert [text for text in (b"pve0", b"10.77.0.", b"web01", b"lab.test") if text in content_of("new")] == []


def test_a_missing_source_and_other_finding_codes_are_reported(run, monkeypatch: pytest.MonkeyPatch) -> None:
    run("cluster.status --record old")
    recording.add_output(Path("old"), "pve01", "replication-log-100-0", b"text")
    monkeypatch.setattr(outputs, "TEXT_SOURCES", outputs.TEXT_SOURCES - {"members"})

    _, output = run("cluster.status --replay old --record new --anonymize")

    assert "cannot be anonymized: members, replication-log-100-0" in output
    assert "additional: OUT-W-0003" in output


@pytest.mark.parametrize(
    "line",
    ["node.why pve01 --record new", "cluster.logs --record new", "ha.status --record new --watch 1", "ha.status"],
)
def test_an_unsupported_use_is_refused_before_anything_is_written(run, line: str) -> None:
    code, output = run(line, "--anonymize")

    assert code == 2
    assert "--anonymize" in output
    assert not Path("new").exists()


def test_a_recording_is_not_anonymized_in_place(run) -> None:
    run("cluster.status --record old")
    before = content_of("old")

    assert run("cluster.status --replay old --record old --anonymize")[0] == 2
    assert content_of("old") == before


def test_unmasked_data_is_never_written_to_a_file(run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing can be left behind, whenever the process is killed."""
    written: list[tuple[Path, bytes]] = []
    write_file = recording.write_file
    monkeypatch.setattr(recording, "write_file", lambda *file: (written.append(file), write_file(*file)))

    run("cluster.status --record new --anonymize")

    assert {file.parts[0] for file, _ in written} == {"new"}
    assert not any(b"pve0" in data for _, data in written)


def test_an_interruption_leaves_no_unmasked_data(run, temporary: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_file = recording.write_file

    def interrupt_at_last_file(file: Path, data: bytes) -> None:
        if file == Path("new/look.json"):
            raise KeyboardInterrupt
        write_file(file, data)

    monkeypatch.setattr(recording, "write_file", interrupt_at_last_file)

    assert run("cluster.status --record new --anonymize")[0] == 130
    assert b"anon001" in content_of("new")
    assert b"pve0" not in content_of("new")
    assert not any(temporary.iterdir())


def test_a_report_that_crashes_is_still_recorded(run, monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    monkeypatch.setattr(check_command, "check_report", lambda *_args, **_options: 1 / 0)

    with pytest.raises(ZeroDivisionError):
        run("cluster.check --record new --anonymize")

    assert "the replay also fails: ZeroDivisionError" in capsys.readouterr().err
    assert Path("new/look.json").exists()


def test_checking_the_replay_does_not_overwrite_the_metrics_file(run) -> None:
    _, output = run("cluster.check --prometheus metrics.prom --record new --anonymize")

    assert SAME in output
    assert "pve01" in Path("metrics.prom").read_text()
