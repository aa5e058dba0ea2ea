"""Test what the emulated `ha-manager` writes, prints and refuses in each release, with a directory as /etc/pve."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from lab.pve.cfs import CommandError
from lab.pve.ha import cli
from lab.pve.ha.cli_context import Context
from lab.pve.ha.files import Files
from lab.pve.layout import NodeSettings
from parsers import ha_manager_status, ha_resources_cfg, ha_rules_cfg, lrm_status, manager_status
from tests.lab.pve.captures import Capture

NODES = ("pve1", "pve2", "pve3")
GUESTS = {"100": ("pve1", "qemu"), "101": ("pve1", "qemu"), "110": ("pve2", "lxc")}
TIME = re.compile(r"[A-Z][a-z]{2} [A-Z][a-z]{2} [ \d]\d [\d:]+ \d{4}")


class HaManager:
    """The `ha-manager` command on a node that runs the given Proxmox VE release."""

    def __init__(self, root: Path, capsys: pytest.CaptureFixture[str], release: str) -> None:
        self.root, self._capsys = root, capsys
        for directory in ("priv/lock", "ha", *(f"nodes/{name}" for name in NODES)):
            (root / directory).mkdir(parents=True, exist_ok=True)
        members = {name: {"id": number, "online": 1} for number, name in enumerate(NODES, 1)}
        (root / ".members").write_text(json.dumps({"nodelist": members}))
        guests = {vmid: {"node": node, "type": kind} for vmid, (node, kind) in GUESTS.items()}
        (root / ".vmlist").write_text(json.dumps({"ids": guests}))
        (root / "local").symlink_to("nodes/pve1")
        self.files = Files(root)
        self.context = Context(NodeSettings("pve1", (), pve=release), self.files)

    def __call__(self, *argv: str) -> str:
        """Run the command, assert that it succeeds, and return its output."""
        assert cli.run(self.context, list(argv)) == 0
        return self._capsys.readouterr().out

    def refuses(self, *argv: str) -> tuple[str, int]:
        """Run the command, assert that it fails, and return its error message and exit code."""
        with pytest.raises(CommandError) as caught:
            cli.run(self.context, list(argv))
        return str(caught.value), caught.value.code

    def text(self, name: str) -> str:
        return self.files.text(name)

    def lose_quorum(self) -> None:
        (self.root / "local").unlink()


@pytest.fixture
def pve9(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> HaManager:
    return HaManager(tmp_path, capsys, "9.2")


@pytest.fixture
def pve8(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> HaManager:
    return HaManager(tmp_path, capsys, "8")


def captured_args(case: str) -> list[str]:
    """Return the arguments of a captured command."""
    return re.findall(r'"[^"]*"|\S+', Capture.read(f"ha/{case}").command.replace('"', ""))[1:]


@pytest.mark.parametrize(
    "case",
    [
        "add-bad-format",
        "add-bad-state",
        "groupadd",
        "groupconfig",
        "maintenance-enable-unknown",
        "remove-missing",
        "set-missing",
    ],
)
def test_ha_manager_errors_match_the_captured_messages_and_exit_codes(pve9: HaManager, case: str) -> None:
    capture = Capture.read(f"ha/{case}")
    message, code = pve9.refuses(*captured_args(case))
    assert (f"{message}\n", code) == (capture.err, capture.code)


def test_ha_manager_config_shows_only_explicitly_set_options(pve9: HaManager) -> None:
    pve9("add", "vm:100", "--state", "stopped")
    options = ["--max_restart", "2", "--max_relocate", "2", "--comment", "tiny guest"]
    pve9("add", "vm:101", "--state", "started", *options)
    assert pve9("config") == Capture.read("ha/config").out


def test_ha_manager_add_without_a_state_writes_no_state_option(pve9: HaManager) -> None:
    pve9("add", "100")
    assert pve9.text("ha/resources.cfg") == "vm: 100\n\n"
    (resource,) = ha_resources_cfg.read(pve9.text("ha/resources.cfg"))
    assert (resource.sid, resource.state) == ("vm:100", None)


def test_ha_manager_rules_tables_match_the_captures_and_json_includes_the_nodes(pve9: HaManager) -> None:
    pve9("add", "vm:101")
    pve9(*captured_rule_args())
    assert pve9("rules", "list") == Capture.read("ha/rules-list").out
    assert pve9("rules", "config") == Capture.read("ha/rules-config").out
    (rule,) = json.loads(pve9("rules", "config", "--output-format", "json"))
    assert (rule["nodes"], rule["resources"], rule["state"]) == ("pve1:2,pve2:1", "vm:101", "in use")


def captured_rule_args() -> list[str]:
    command = "rules add node-affinity prefer12 --resources vm:101 --nodes pve1:2,pve2:1"
    return command.split()


@pytest.mark.parametrize(
    ("argv", "expected_error"),
    [
        (["add", "vm:888"], "resource 'vm:888' does not exist in cluster"),
        (["add", "888"], "unable to detect SID from VMID - VM/CT 888 does not exist"),
        (["add", "vm:110"], "resource 'vm:110' - guest with ID 110 is not a VM"),
        (["add", "vm:100", "--group", "g"], "invalid parameter 'group': ha groups have been migrated to rules"),
        (["migrate", "vm:101", "pve2"], "resource 'vm:101' is not HA managed"),
        (["rules", "remove"], "400 not enough arguments\nha-manager rules remove <rule>"),
    ],
)
def test_ha_manager_rejects_invalid_resources_and_arguments_with_a_specific_error(
    pve9: HaManager, argv: list[str], expected_error: str
) -> None:
    assert pve9.refuses(*argv)[0] == expected_error


def test_ha_manager_add_refuses_a_resource_that_is_already_defined(pve9: HaManager) -> None:
    pve9("add", "vm:100")
    assert pve9.refuses("add", "vm:100")[0] == "create resource failed: resource ID 'vm:100' already defined"


@pytest.mark.parametrize(
    ("rule", "expected_error"),
    [
        (
            "location x1 --resources vm:100 --nodes pve1",
            "type: value 'location' does not have a value in the enumeration 'node-affinity, resource-affinity'",
        ),
        ("node-affinity x1 --resources vm:777 --nodes pve1", "cannot use unmanaged resource(s) vm:777."),
        ("node-affinity x1 --resources vm:100 --nodes pve9", "cannot use non-existent node(s) pve9."),
        ("node-affinity both --resources vm:100 --nodes pve1", "HA rule 'both' already defined"),
        (
            "node-affinity x1 --resources vm:101 --nodes pve1",
            "resource 'vm:101' is already used in another node affinity rule",
        ),
        (
            "resource-affinity x1 --resources vm:100 --affinity positive",
            "resources: rule is ineffective as there are less than two resources",
        ),
        (
            "resource-affinity x1 --resources vm:100,vm:101 --affinity positive",
            "resources are in node affinity rules with multiple priorities",
        ),
        (
            "resource-affinity x1 --resources vm:100,ct:110 --affinity positive --strict 1",
            "strict: property is not defined in schema and the schema does not allow additional properties",
        ),
        (
            "resource-affinity x1 --resources vm:100,ct:110",
            "oneOf[resource-affinity].affinity: property is missing and it is not optional",
        ),
    ],
)
def test_ha_manager_rules_add_refuses_invalid_or_conflicting_rules(
    pve9: HaManager, rule: str, expected_error: str
) -> None:
    for sid in ("vm:100", "vm:101", "ct:110"):
        pve9("add", sid)
    pve9("rules", "add", "node-affinity", "both", "--resources", "vm:101", "--nodes", "pve1:2,pve2:1")
    assert expected_error in pve9.refuses("rules", "add", *rule.split())[0]


@pytest.mark.parametrize(("release", "taken"), [("9.0", False), ("9.2", True)])
def test_ha_manager_accepts_negative_node_affinity_only_from_release_9_2(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], release: str, taken: bool
) -> None:
    node = HaManager(tmp_path, capsys, release)
    node("add", "vm:100")
    rule = ("rules", "add", "node-affinity", "away", "--resources", "vm:100", "--nodes", "pve1")

    if taken:
        node(*rule, "--affinity", "negative")
    else:
        assert "affinity: property is not defined" in node.refuses(*rule, "--affinity", "negative")[0]


def test_disabled_ha_rule_is_enabled_again_only_by_deleting_the_disable_option(pve9: HaManager) -> None:
    pve9("add", "vm:101")
    pve9(*captured_rule_args())
    pve9("rules", "set", "node-affinity", "prefer12", "--disable", "1", "--comment", "why: 100 %")
    (rule,) = ha_rules_cfg.read(pve9.text("ha/rules.cfg"))
    assert (rule.disabled, rule.comment) == (True, "why: 100 %")
    pve9("rules", "set", "node-affinity", "prefer12", "--disable", "0")
    assert ha_rules_cfg.read(pve9.text("ha/rules.cfg"))[0].disabled
    pve9("rules", "set", "node-affinity", "prefer12", "--delete", "disable")
    assert not ha_rules_cfg.read(pve9.text("ha/rules.cfg"))[0].disabled


def test_ha_manager_remove_drops_the_resource_from_its_rules_unless_purge_is_0(pve9: HaManager) -> None:
    for sid in ("vm:100", "vm:101", "ct:110"):
        pve9("add", sid)
    pve9("rules", "add", "resource-affinity", "apart", "--resources", "vm:100,vm:101,ct:110", "--affinity", "negative")
    pve9("remove", "vm:100")
    pve9("remove", "vm:101", "--purge", "0")
    assert ha_rules_cfg.read(pve9.text("ha/rules.cfg"))[0].resources == ("vm:101", "ct:110")


def test_ha_manager_set_refuses_a_stale_configuration_digest(pve9: HaManager) -> None:
    pve9("add", "vm:100")
    digest = pve9.files.digest("ha/resources.cfg")
    pve9("set", "vm:100", "--comment", "x", "--digest", digest)
    assert (
        "detected modified configuration" in pve9.refuses("set", "vm:100", "--state", "stopped", "--digest", digest)[0]
    )


def test_ha_resource_in_error_state_can_only_be_disabled(pve9: HaManager) -> None:
    pve9("add", "vm:100")
    service = {"vm:100": {"state": "error", "node": "pve1", "uid": "x"}}
    pve9.files.write_manager_status({"node_status": {}, "service_status": service})
    message = "service 'vm:100' in error state, must be disabled and fixed first"
    assert pve9.refuses("set", "vm:100", "--state", "started")[0] == message
    assert pve9.refuses("migrate", "vm:100", "pve2")[0] == message
    pve9("set", "vm:100", "--state", "disabled")


def test_ha_manager_crm_command_queues_commands_without_reporting_a_result(pve9: HaManager) -> None:
    pve9("add", "vm:100")
    for order in (
        "migrate vm:100 nowhere",
        "relocate vm:100 pve2",
        "stop vm:100 0",
        "node-maintenance enable pve2",
        "node-maintenance disable pve2",
        "disarm-ha freeze",
        "arm-ha",
    ):
        assert pve9("crm-command", *order.split()) == ""
    assert pve9.text("ha/crm_commands").splitlines() == [
        "migrate vm:100 nowhere",
        "relocate vm:100 pve2",
        "stop vm:100 0",
        "enable-node-maintenance pve2",
        "disable-node-maintenance pve2",
        "disarm-ha freeze",
        "arm-ha",
    ]


def test_ha_migration_that_violates_an_affinity_rule_is_refused_but_still_queued(pve9: HaManager) -> None:
    for sid in ("vm:100", "ct:110"):
        pve9("add", sid)
    pve9("rules", "add", "resource-affinity", "apart", "--resources", "vm:100,ct:110", "--affinity", "negative")
    service = {"ct:110": {"state": "started", "node": "pve2", "uid": "x"}}
    pve9.files.write_manager_status({"node_status": {}, "service_status": service})
    message, _ = pve9.refuses("migrate", "vm:100", "pve2")
    assert message.splitlines() == [
        "cannot migrate resource 'vm:100' to node 'pve2':",
        "",
        "- resource 'ct:110' on target node 'pve2' in negative affinity with resource 'vm:100'",
    ]
    assert pve9.text("ha/crm_commands") == "migrate vm:100 pve2\n"


@pytest.mark.parametrize("argv", ["add vm:100", "crm-command arm-ha", "rules remove x1", "set vm:100 --comment x"])
def test_ha_manager_refuses_every_change_without_quorum(pve9: HaManager, argv: str) -> None:
    pve9.lose_quorum()
    assert pve9.refuses(*argv.split())[0] == "cluster not ready - no quorum?"


def test_ha_manager_status_prints_the_captured_output_without_quorum(pve9: HaManager) -> None:
    pve9.lose_quorum()
    assert pve9("status") == Capture.read("ha/noquorum-status").out


def test_ha_manager_manages_ha_groups_on_proxmox_ve_8(pve8: HaManager) -> None:
    pve8("groupadd", "g1", "--nodes", "pve1:2,pve2:1", "--nofailback", "1")
    pve8("add", "vm:100", "--group", "g1")
    assert pve8("groupconfig") == "group: g1\n\tnodes pve1:2,pve2:1\n\tnofailback 1\n\n"
    assert pve8.refuses("groupadd", "g1", "--nodes", "pve1")[0] == (
        "create ha group failed: ha group ID 'g1' already defined"
    )
    assert pve8.refuses("groupremove", "g1")[0] == "delete ha group failed: ha group is used by service 'vm:100'"
    assert pve8.refuses("set", "vm:100", "--group", "nope")[0] == "HA group 'nope' does not exist"
    pve8("groupremove", "never-there")


def test_ha_manager_on_proxmox_ve_8_has_neither_rules_nor_disarm_ha(pve8: HaManager) -> None:
    assert pve8.refuses("rules", "list")[1] == 255
    assert pve8.refuses("crm-command", "disarm-ha", "freeze")[1] == 255
    assert "disarm-ha" not in pve8("help", "crm-command")
    assert "rules" not in pve8("help")


def test_ha_manager_help_on_proxmox_ve_9_2_lists_rules_and_disarm_ha(pve9: HaManager) -> None:
    assert "USAGE: ha-manager crm-command disarm-ha" in pve9("help", "crm-command")
    assert "USAGE: ha-manager rules add" in pve9("help", "rules")


def write_captured_status(manager: HaManager, case: str) -> None:
    """Write the CRM and LRM status files behind the captured `status --verbose`, with fresh timestamps."""
    full = Capture.read("ha/status-verbose").out.partition("full cluster state:\n")[2]
    state = json.loads(full)
    now = 2_000_000_000
    state["manager_status"]["timestamp"] = now
    manager.files.write_manager_status(state["manager_status"])
    for node, lrm in state["lrm_status"].items():
        manager.files.write_lrm_status(node, lrm | {"timestamp": now})


def test_ha_manager_verbose_status_matches_the_capture_and_is_parsable(
    pve9: HaManager, monkeypatch: pytest.MonkeyPatch
) -> None:
    pve9("add", "vm:100", "--state", "stopped")
    pve9("add", "vm:101")
    write_captured_status(pve9, "status-verbose")
    monkeypatch.setattr("time.time", lambda: 2_000_000_001.0)
    shown = pve9("status", "--verbose", "1")
    stamps = re.compile(r'("timestamp" : )\d+')

    def masked(text: str) -> str:
        return stamps.sub(r"\1N", TIME.sub("TIME", text))

    assert masked(shown) == masked(Capture.read("ha/status-verbose").out)
    assert ha_manager_status.read(shown).full is not None
    assert manager_status.read(pve9.text("ha/manager_status")).master_node == "pve2"
    assert lrm_status.read(pve9.text("nodes/pve1/lrm_status")).state == "active"


def test_ha_manager_status_marks_daemons_with_an_old_timestamp_as_dead(
    pve9: HaManager, monkeypatch: pytest.MonkeyPatch
) -> None:
    pve9("add", "vm:100")
    write_captured_status(pve9, "status-verbose")
    monkeypatch.setattr("time.time", lambda: 2_000_000_031.0)
    status = ha_manager_status.read(pve9("status"))
    assert status.master is not None
    assert status.master.state == "old timestamp - dead?"
    assert {lrm.state for lrm in status.lrms} == {"old timestamp - dead?"}
    assert status.fencing is not None
    assert status.fencing.state == "standby"
