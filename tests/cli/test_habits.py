"""What scripts and operators expect: JSON for each outcome, ``--cluster``, and a useful last screen."""

import io
import json
import sys
from dataclasses import replace
from types import SimpleNamespace

import pytest

from pvefleet.cli.child_commands import json_result
from pvefleet.cli.command_line import with_cluster_as_hosts
from pvefleet.cli.error_output import report_error
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.output import Output
from pvefleet.cli.views.present import present
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.findings.replication import REPLICATION_FAILED
from pvefleet.features.access.prepare.command import _public_key
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from tests.support.drain_stage import make_drain_world


@pytest.mark.parametrize("options", ["--json", "-o json", "-ojson", "--output=json", "--json -- uptime"])
def test_an_error_is_also_printed_as_json(options, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["pvefleet", "cluster.exec", *options.split()])

    report_error(Refused("not now", hint="wait"))

    out, err = capsys.readouterr()
    document = json.loads(out)
    assert (document["kind"], document["exit_code"], document["advice"][0]["text"]) == ("ErrorReport", 3, "wait")
    assert json_result(out, 3) == {"error": "not now"}
    assert "not now" in err


@pytest.mark.parametrize("arguments", [("--", "lsblk", "--json"), ("--command", "lsblk --json")])
def test_the_json_option_of_a_remote_command_does_not_count(arguments, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["pvefleet", "cluster.exec", *arguments])

    report_error(Refused("not now"))

    assert capsys.readouterr().out == ""


@pytest.mark.parametrize("typed", ["--cluster dr cluster.status", "--cluster=dr cluster.status"])
def test_the_cluster_option_selects_a_cluster(typed):
    assert with_cluster_as_hosts(typed.split()) == ["-H", "@dr", "cluster.status"]


class Terminal(io.StringIO):
    def isatty(self):
        return True


def test_the_last_screen_of_a_long_report_has_the_worst_finding(monkeypatch):
    for name, value in {"COLUMNS": "80", "LINES": "24", "NO_COLOR": "1"}.items():
        monkeypatch.setenv(name, value)
    world = make_drain_world(7)
    for node in ("pve05", "pve06", "pve07"):
        world.kill(node)
    report = status_report(world.facts(*STATUS_SECTIONS))
    screens = {kind: kind() for kind in (Terminal, io.StringIO)}
    for out in screens.values():
        present(report, view_of, out=out)
    code = f"[{report.findings[0].code}]"

    assert code in "".join(screens[Terminal].getvalue().splitlines()[-8:])
    assert screens[Terminal].getvalue().count(code) == screens[io.StringIO].getvalue().count(code) + 1


@pytest.mark.parametrize("output", [Output.TABLES, Output.WIDE])
def test_only_wide_output_quotes_the_whole_command_line_of_an_error(output):
    error = f"command '/usr/bin/ssh {'-o BatchMode=yes ' * 5}root@192.0.2.2 -- true' failed: exit code 255"
    report = status_report(make_drain_world().facts(*STATUS_SECTIONS))
    finding = REPLICATION_FAILED.finding("100-0", "job 100-0 has failed", [error], node="pve02")

    present(replace(report, findings=(finding,)), view_of, output=output, out=(out := io.StringIO()))

    assert ("BatchMode" in out.getvalue()) is (output is Output.WIDE)
    assert "failed: exit code 255" in " ".join(out.getvalue().split())


def test_node_prepare_installs_the_only_default_key(tmp_path, monkeypatch):
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh/id_ed25519.pub").write_text("ssh-ed25519 AAAA operator\n")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    entry = SimpleNamespace(identity=None, name="pve01")

    assert _public_key(entry, "") == "ssh-ed25519 AAAA"
    (tmp_path / ".ssh/id_rsa.pub").write_text("ssh-rsa BBBB operator\n")
    with pytest.raises(UsageError, match="no public key to install"):
        _public_key(entry, "")
