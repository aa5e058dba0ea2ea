"""What stands behind a task, as Invoke's own parser takes it: nodes as words, --help anywhere, options said twice."""

from __future__ import annotations

import pytest

from fabfile import ns
from pvefleet.app.command_line import rewrite_for_invoke
from pvefleet.app.ssh_program import SshProgram
from pvefleet.core.errors import UsageError

CORE = list(SshProgram(lambda: ns).initial_context.args.values())


def put(line: str, hosts: str = "") -> str:
    return " ".join(rewrite_for_invoke(line.split(), ns, CORE, hosts))


@pytest.mark.parametrize(
    ("typed", "taken"),
    [
        ("cluster.join pve04 pve05 --plan", "cluster.join --node pve04,pve05 --plan"),
        ("cluster.join --plan pve04,pve05 pve06", "cluster.join --node pve04,pve05,pve06 --plan"),
        ("cluster.join --to pve01 pve04", "cluster.join --node pve04 --to pve01"),
        ("cluster.join --to=pve01 pve04", "cluster.join --node pve04 --to=pve01"),
        ("cluster.logs pve01 -ojson pve02", "cluster.logs --node pve01,pve02 -ojson"),
        ("cluster.join pve04 -H pve04 -t 3", "cluster.join --node pve04 -H pve04 -t 3"),
        ("cluster.create prod pve01", "cluster.create --name prod --node pve01"),
        ("node.power pve02 off", "node.power --node pve02 --action off"),
        ("guest.failover pve02 --to pve03", "guest.failover --lost pve02 --to pve03"),
        ("guest.failback pve02", "guest.failback --to pve02"),
        ("guest.migrate 100,105 pve03", "guest.migrate --guests 100,105 --to pve03"),
        ("guest.migrate --to pve03 100", "guest.migrate --guests 100 --to pve03"),
        ("cluster.expected --restore", "cluster.expected --restore"),
        ("run.show 20261125", "run.show --run 20261125"),
        ("run.undo --yes", "run.undo --yes"),
    ],
)
def test_words_stand_for_options(typed: str, taken: str) -> None:
    assert put(typed) == taken


@pytest.mark.parametrize(
    ("typed", "taken"),
    [
        ("status", "cluster.status"),
        ("--json status --wide", "cluster.status --json --wide"),
        ("-o json cluster status", "cluster.status -o json"),
        ("cluster -H pve01 status", "cluster.status -H pve01"),
        ("--dry-run node reboot pve01", "node.reboot --node pve01 --dry-run"),
        ("--to status cluster join pve04", "cluster.join --node pve04 --to status"),
        ("--to ha cluster join pve04", "cluster.join --node pve04 --to ha"),
        ("replication run 100-0", "replication.run --job 100-0"),
        ("node power pve02 status", "node.power --node pve02 --action status"),
        ("guest migrate ha status", "guest.migrate --guests ha --to status"),
        ("nope status", "nope status"),
    ],
)
def test_the_first_task_may_be_two_words_and_follow_its_options(typed: str, taken: str) -> None:
    assert put(typed) == taken


def test_every_task_can_be_typed_as_two_words() -> None:
    assert [name for name in ns.task_names if put(name.replace(".", " ")) != name] == []


def test_dry_run_is_a_name_of_every_plan_option() -> None:
    options = {name: {option.name: option.names for option in ns[name].get_arguments()} for name in ns.task_names}
    with_plan = {name for name, found in options.items() if "plan" in found}

    assert with_plan >= {name for name in ns.task_names if ns[name].changes} | {"node.install", "cluster.discover"}
    assert {options[name]["plan"] for name in with_plan} == {("plan", "dry-run")}


def test_a_task_begins_where_the_one_before_needs_no_word() -> None:
    assert put("node.prepare pve01 pve02 cluster.status --json") == (
        "node.prepare --node pve01,pve02 cluster.status --json"
    )
    assert put("snapshot.create 100 run.list run.list") == "snapshot.create --guests 100 --name run.list run.list"


def test_whoever_has_named_the_nodes_before_need_not_do_so_again() -> None:
    assert put("node.power off", "pve02") == put("node.power off -H pve02").replace(" -H pve02", "")
    assert put("node.power off", "pve02") == "node.power --action off"
    assert put("node.power pve02 off", "pve02") == "node.power --node pve02 --action off"


@pytest.mark.parametrize(
    "typed",
    [
        "guest.failover pve02 --lost pve02",
        "guest.migrate 100 pve03 --to pve03",
        "cluster.join pve04 pve05 --node pve05,pve04",
    ],
)
def test_what_is_said_twice_may_agree(typed: str) -> None:
    words = typed.split()
    options = words[next(at for at, word in enumerate(words) if word.startswith("--")) :]

    assert put(typed).endswith(" ".join(options))
    assert put(typed).split().count(options[0]) == 1


@pytest.mark.parametrize(
    ("typed", "says"),
    [
        ("guest.failover pve02 --lost pve03", "guest.failover: the argument pve02 conflicts with --lost pve03"),
        ("guest.migrate 100 pve03 --to=pve02", "guest.migrate: the argument pve03 conflicts with --to pve02"),
        ("cluster.join pve04 --node pve05", "cluster.join: the argument pve04 conflicts with --node pve05"),
    ],
)
def test_else_it_is_refused(typed: str, says: str) -> None:
    with pytest.raises(UsageError) as caught:
        put(typed)

    assert caught.value.message == says


@pytest.mark.parametrize("flag", ["--help", "-h"])
def test_help_is_no_word(flag: str) -> None:
    """Invoke takes it for one that is missing: then none is."""
    assert put(f"snapshot.create 100 {flag}") == f"snapshot.create --guests 100 --name ? {flag}"
    assert put(f"cluster.join pve04 {flag}") == f"cluster.join --node pve04 {flag}"


def test_nor_is_an_option_that_there_is_not() -> None:
    assert put("explain --jsn") == "explain --code ? --jsn"


@pytest.mark.parametrize(
    "typed",
    ["cluster.stauts pve01", "--jsn", "lab.up --nodes 3", "cluster.status pve01", "cluster.status --jsn", ""],
)
def test_what_is_not_ours_or_not_there_is_left_to_invoke(typed: str) -> None:
    assert put(typed) == typed


def test_an_option_that_there_is_not_comes_before_the_word_behind_it() -> None:
    assert put("cluster.status pve01 --replai x") == "cluster.status --replai pve01 x"
