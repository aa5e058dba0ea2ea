"""Tests for guest.list: the values of each guest, selectors, and how the cost grows with the number of guests."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.facts.guests import configs as guest_configs
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.report import ListedGuest
from pvefleet.features.guests.selector import SelectorError, parse
from pvefleet.model.cluster import reconcile
from pvefleet.model.guests.guest import GuestState
from tests.support.guest_listing import codes_and_subjects, guest_row, list_guests
from tests.support.in_memory.world import World
from tests.support.operation_count import count_operations


def test_a_healthy_cluster_is_listed_with_every_value_and_no_finding() -> None:
    world = World(3)
    world.vm(100, "pve01", "memory: 4096\ncores: 4\nsockets: 2\ntags: prod;web\n", status="running")
    world.ct(101, "pve02", "memory: 1536\ncores: 2\nlock: suspended\n\n[s1]\nsnaptime: 5\n")
    world.vm(102, "pve03", "template: 1\n")
    world.user_cfg = "pool:prod:all of it:100::\n"
    world.ha.resources = "vm: 100\n\tstate started\n\n"

    report = list_guests(world)

    assert report.findings == ()
    assert report.exit_code is ExitCode.OK
    assert (report.cluster, report.nodes_read, report.nodes_total, report.guests_total) == ("lab", 3, 3, 3)
    assert report.guests == (
        ListedGuest(
            vmid=100, type="qemu", name="vm100", node="pve01", state=GuestState.RUNNING, detail="running",
            config_from="pve01", memory_mib=4096, cores=8, tags=("prod", "web"), pool="prod", lock="", template=False,
            ha_managed=True, snapshots=0,
        ),
        ListedGuest(
            vmid=101, type="lxc", name="ct101", node="pve02", state=GuestState.STOPPED, detail="stopped",
            config_from="pve02", memory_mib=1536, cores=2, tags=(), pool="", lock="suspended", template=False,
            ha_managed=False, snapshots=1,
        ),
        ListedGuest(
            vmid=102, type="qemu", name="vm102", node="pve03", state=GuestState.STOPPED, detail="stopped",
            config_from="pve03", memory_mib=512, cores=1, tags=(), pool="", lock="", template=True,
            ha_managed=False, snapshots=0,
        ),
    )  # fmt: skip


@pytest.mark.parametrize(
    ("kind", "text", "memory", "cores"),
    [
        ("qemu", "", 512, 1),
        ("qemu", "memory: current=8192\n", 8192, 1),
        ("qemu", "memory: 8192\nsockets: 2\n", 8192, 2),
        ("qemu", "memory: lots\ncores: many\n", None, None),
        ("lxc", "", 512, None),
        ("lxc", "cores: 3\n", 512, 3),
    ],
)
def test_guest_list_uses_proxmox_defaults_for_unset_memory_and_cores_and_none_for_invalid(
    kind: str, text: str, memory: int | None, cores: int | None
) -> None:
    world = World(1)
    (world.vm if kind == "qemu" else world.ct)(100, "pve01", text)

    guest = guest_row(list_guests(world), 100)

    assert (guest.memory_mib, guest.cores) == (memory, cores)


@pytest.mark.parametrize("tags", ["b;a", "b,a", "b a", "b; a"])
def test_guest_list_splits_tags_at_semicolons_commas_and_spaces(tags: str) -> None:
    world = World(1)
    world.vm(100, "pve01", f"tags: {tags}\n")

    assert guest_row(list_guests(world), 100).tags == ("b", "a")


def test_guest_list_ignores_the_options_in_snapshot_sections() -> None:
    world = World(1)
    world.vm(100, "pve01", "\n[s1]\nlock: backup\nmemory: 9\ntags: old\ntemplate: 1\n")

    guest = guest_row(list_guests(world), 100)

    assert (guest.lock, guest.memory_mib, guest.tags, guest.template) == ("", 512, (), False)


def test_guest_list_reports_an_empty_name_for_an_unnamed_guest() -> None:
    world = World(1)
    world.vm(100, "pve01", "cores: 1\n", name="")
    world["pve01"].overrides["guest-names"] = (0, "./qemu-server/100.conf\n", "")

    assert guest_row(list_guests(world), 100).name == ""


def sample_world() -> World:
    world = World(3)
    world.vm(100, "pve01", "tags: prod\n", status="running")
    world.vm(101, "pve02", "tags: prod;db\n")
    world.ct(102, "pve03", status="running")
    world.user_cfg = "pool:prod::100,102::\npool:late::100::\n"
    return world


@pytest.mark.parametrize(
    ("selector", "vmids"),
    [
        ("@all", [100, 101, 102]),
        ("vm*", [100, 101]),
        ("@running", [100, 102]),
        ("@tag-prod,-@tag-db", [100]),
        ("@pool-prod", [100, 102]),
        ("@node-pve02,ct102", [101, 102]),
    ],
)
def test_guest_list_selects_guests_by_name_state_tag_pool_and_node(selector: str, vmids: list[int]) -> None:
    report = list_guests(sample_world(), selector)

    assert [guest.vmid for guest in report.guests] == vmids
    assert (report.selector, report.guests_total) == (selector, 3)


def test_guest_list_rejects_a_selector_that_matches_no_guest() -> None:
    with pytest.raises(SelectorError, match="guest 105 does not exist"):
        list_guests(sample_world(), "105")


def test_a_state_selector_omits_the_guests_of_a_dead_node_and_reports_the_omission() -> None:
    world = sample_world()
    world.kill("pve03")

    report = list_guests(world, "@all,-@stopped")

    assert [guest.vmid for guest in report.guests] == [100]
    assert ("GST-I-0011", "lab") in codes_and_subjects(report)
    evidence = next(finding.evidence for finding in report.findings if finding.code == "GST-I-0011")
    assert evidence == ("-@stopped: unknown for 102",)


def test_guest_list_is_limited_to_the_nodes_given_on_the_command_line() -> None:
    assert [guest.vmid for guest in list_guests(sample_world(), on=("pve01", "pve03")).guests] == [100, 102]
    with pytest.raises(UsageError, match="none of the guests selected by 'vm101' is on pve01"):
        list_guests(sample_world(), "vm101", on=("pve01",))
    empty = sample_world()
    del empty.shared.confs[("pve03", "lxc", 102)]
    empty["pve03"].containers.clear()
    assert list_guests(empty, on=("pve03",)).guests == ()


def test_a_node_selector_accepts_both_the_cluster_name_and_the_inventory_name_of_a_node() -> None:
    world = sample_world()
    facts = world.guest_facts()
    renamed = replace(facts, nodes=tuple(replace(node, name=f"my-{node.name}") for node in facts.nodes))

    report = guest_list(renamed, parse("@node-pve01,@node-my-pve02"))
    assert [(guest.vmid, guest.node) for guest in report.guests] == [(100, "my-pve01"), (101, "my-pve02")]


@pytest.mark.slow
def test_the_cost_of_guest_list_grows_linearly_with_the_number_of_guests() -> None:
    options = "".join(
        f"{key}: some value of {key}\n" for key in ("boot", "cores", "net0", "scsi0", "smbios1", "vmgenid")
    )
    snapshots = f"\n[one]\n{options}snaptime: 5\n\n[two]\n{options}snaptime: 6\nparent: one\n"
    config = options.replace("cores: some value of cores", "cores: 2") + snapshots

    def operations(guests: int) -> int:
        world = World(16)
        for number in range(guests):
            world.vm(100 + number, f"pve{number % 16 + 1:02d}", config)
        poll = world.poll(GUEST_CONFIGS, GUESTS)
        guest_configs._parsed.cache_clear()

        def read() -> None:
            listed = guest_list(reconcile(poll), parse("@all,-vm1?0")).guests
            assert (len(listed), sum(guest.snapshots or 0 for guest in listed)) == (guests - 10, 2 * (guests - 10))

        return count_operations(read)

    assert operations(1000) <= 12 * operations(100)
