"""Nothing from a user's runbook runs before the operator has seen the path and the commands, and has agreed."""

from __future__ import annotations

import io
import os
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest
from invoke import Collection

from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode, PvefleetError, Refused, UsageError
from pvefleet.core.node import CommandResult
from pvefleet.features.runbooks import library_command, run_command
from pvefleet.features.runbooks.list_show_print_command import list_runbooks, show_runbook
from tests.support.fleets import NetworkedNode, WorldEnvironment, fleet_of
from tests.support.report_output import present
from tests.support.runbooks import FRONT_MATTER, with_a_dead_node

RUNBOOK = FRONT_MATTER.format("") + (
    "## Look\n- before: the file exists: `pve01# touch /root/MARK`\n- after: it is done: `pve03# test -e /root/DONE`\n"
    "```console\npve01# touch /root/DONE\n```\n"
)


@dataclass
class WatchedNode(NetworkedNode):
    """A node that records the runbook's precondition commands and makes them fail."""

    tests: list[str] = field(default_factory=list)

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        if b"/root/MARK" not in stdin:
            return super().run(argv, timeout=timeout, stdin=stdin)
        self.tests.append(stdin.decode())
        return CommandResult(1, b"", b"")


@dataclass
class Site:
    file: Path
    fleet: Fleet
    tests: list[str]

    def run(self, name: str = "lost-node", **options: bool) -> Any:
        commands, change = ChildCommands(Collection()), ChangeOptions(**options)  # type: ignore[arg-type]
        return run_command.run_runbook(self.fleet, commands, name, settings=(), language="en", options=change)


@pytest.fixture
def site(tmp_path: Path) -> Site:
    file = tmp_path / "runbooks/lost-node.md"
    file.parent.mkdir()
    file.write_text(RUNBOOK)
    world, tests = with_a_dead_node(), list[str]()
    variables = {"PVEFLEET_HOSTS": str(tmp_path / "hosts.toml"), "PVEFLEET_STATE": str(tmp_path / "state")}
    nodes = tuple(WatchedNode(world, name, tests=tests) for name in world.listed)
    return Site(file, replace(fleet_of(world), environment=WorldEnvironment(variables, False), nodes=nodes), tests)


def assert_shows_everything(text: str, site: Site) -> None:
    for expected in (str(site.file), "pve01# touch /root/MARK", "pve01# touch /root/DONE", "pve03# test -e /root/DONE"):
        assert expected in text


def test_plan_of_a_user_runbook_shows_its_path_and_every_command_and_runs_nothing(site: Site) -> None:
    report = site.run(plan=True)

    assert (site.tests, report.exit_code) == ([], ExitCode.OK)
    present(report, as_json=False, out=(out := io.StringIO()), width=120)
    assert_shows_everything(out.getvalue(), site)
    assert "were not tested" in out.getvalue()


def test_runbook_show_prints_the_path_and_every_command_of_a_user_runbook(site: Site) -> None:
    present(
        show_runbook(site.fleet, "lost-node", settings=(), language="en"), as_json=False, out=(out := io.StringIO())
    )

    assert_shows_everything(out.getvalue(), site)


def test_plan_of_a_runbook_given_by_path_advises_running_the_same_path(site: Site) -> None:
    assert site.run(str(site.file), plan=True).next_command == f"fab runbook.run {site.file}"


@pytest.mark.parametrize("as_json", [False, True])
def test_precondition_commands_of_a_user_runbook_do_not_run_without_confirmation(
    site: Site, as_json: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(PvefleetError):
        site.run(as_json=as_json)

    assert site.tests == []
    assert_shows_everything(capsys.readouterr().err, site)


def test_failed_first_precondition_of_a_user_runbook_refuses_the_run_after_confirmation(site: Site) -> None:
    with pytest.raises(Refused, match="the file exists"):
        site.run(yes=True)

    assert len(site.tests) == 1


def test_user_runbook_with_an_item_that_has_no_effect_does_not_run(site: Site) -> None:
    site.file.write_text(f"{RUNBOOK}\n- **Before:** make sure that nobody is logged in\n")

    with pytest.raises(UsageError, match=r"lost-node\.md: line 14: before is only displayed: .* Correct or reword it"):
        site.run(yes=True)

    assert site.tests == []


def give_to_another_user(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if os.geteuid() == 0:
        os.chown(path, 65534, -1)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)


@pytest.mark.slow
@pytest.mark.parametrize("planted", ["file", "directory"])
def test_runbook_owned_by_another_user_in_a_world_writable_directory_is_refused_unless_given_by_path(
    site: Site, planted: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = site.file if planted == "file" else site.file.parent
    give_to_another_user(path, monkeypatch)
    assert site.run(plan=True).exit_code is ExitCode.OK

    path.parent.chmod(0o1777)

    with pytest.raises(UsageError, match="belongs to another user"):
        site.run(plan=True)
    assert [str(site.file) in line for line in list_runbooks(site.fleet, "en").unreadable] == [True]
    assert site.run(str(site.file), plan=True).exit_code is ExitCode.OK


def test_plan_runs_no_precondition_command_of_a_user_runbook_placed_next_to_the_shipped_runbooks(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(library_command, "project_root", lambda: site.file.parents[1])
    site.file.rename(site.file.with_name("mine.md"))

    site.run("mine", plan=True)

    assert site.tests == []


def test_list_of_shipped_runbooks_matches_the_files_in_the_runbooks_directory() -> None:
    files = (Path(__file__).parents[3] / "runbooks").glob("*.fr.md")

    assert {file.name.removesuffix(".fr.md") for file in files} == library_command.SHIPPED
