"""Test the methods and properties of parsed records, which the golden files do not cover."""

from __future__ import annotations

import dataclasses

import pytest

from parsers import (
    corosync_cmapctl,
    corosync_quorumtool,
    guest_listsnapshot,
    journal_json,
    manager_status,
    pmxcfs_clusterlog,
    pmxcfs_vmlist,
    pveversion_v,
    storage_cfg,
    task_index,
    task_log,
    zfs_list,
)
from parsers.errors import ParseError
from tests.parsers.cases import valid_cases

CMAP = next(case.text for case in valid_cases("corosync_cmapctl") if "all-onelink" in str(case))


def test_corosync_cmap_lookup_by_key_returns_the_value_or_none() -> None:
    dump = corosync_cmapctl.read(CMAP)
    assert dump.get("totem.cluster_name") == "gxtest"
    assert dump.int("runtime.config.totem.token") == 3125
    assert (dump.get("no.such.key"), dump.int("no.such.key")) == (None, None)


def test_corosync_cmap_lookup_by_prefix_returns_all_matching_entries() -> None:
    versions = [entry.value for entry in corosync_cmapctl.read(CMAP).under("runtime.members.1.")]
    assert versions == ["3", "r(0) ip(10.77.0.11) ", "1", "joined"]


def test_corosync_cmap_integer_lookup_of_a_string_raises_a_parse_error() -> None:
    with pytest.raises(ParseError, match=r"totem\.cluster_name is not an integer"):
        corosync_cmapctl.read(CMAP).int("totem.cluster_name")


def test_corosync_cmap_records_are_compared_and_hashed_by_their_entries() -> None:
    dump = corosync_cmapctl.read(CMAP)
    renamed = corosync_cmapctl.read(CMAP.replace("gxtest", "other"))

    assert len({dump, corosync_cmapctl.CmapDump(dump.entries), renamed}) == 2


def test_parsed_vmlist_record_is_immutable() -> None:
    guests = pmxcfs_vmlist.read('{"version": 1}')
    with pytest.raises(dataclasses.FrozenInstanceError):
        guests.version = 2  # type: ignore[misc]


def test_vmlist_parser_sorts_guests_by_vmid() -> None:
    text = next(case.text for case in valid_cases("pmxcfs_vmlist") if "qemu-and-lxc" in str(case))
    assert [guest.vmid for guest in pmxcfs_vmlist.read(text).guests] == [100, 101, 110, 111]


def test_quorumtool_member_table_parses_as_a_list_but_not_as_a_full_status() -> None:
    text = next(case.text for case in valid_cases("corosync_quorumtool") if "l-noquorum" in str(case))
    listed = corosync_quorumtool.read_list(text)
    assert [(member.name, member.local) for member in listed.members] == [("pve1", True)]
    with pytest.raises(ParseError, match="the line 'Quorum' is missing"):
        corosync_quorumtool.read(text)


def test_knet_link_statistics_are_read_from_the_corosync_stats_map() -> None:
    stats = next(case.text for case in valid_cases("corosync_cmapctl") if "stats-link1-cut" in str(case))
    links = corosync_cmapctl.knet_links(corosync_cmapctl.read(stats))
    assert [(link.nodeid, link.link, link.connected, link.down_count) for link in links] == [
        (1, 0, True, 0),
        (2, 0, True, 1),
        (2, 1, True, 1),
        (3, 0, True, 1),
        (3, 1, False, 2),
    ]
    assert all(0 < link.latency_ave <= link.latency_max < 1_000_000 for link in links[1:])


def test_corosync_cmap_without_stats_keys_has_no_knet_links() -> None:
    assert corosync_cmapctl.knet_links(corosync_cmapctl.read(CMAP)) == ()


def test_knet_link_with_a_missing_statistic_raises_a_parse_error() -> None:
    with pytest.raises(ParseError, match=r"key stats\.knet\.node2\.link0\.enabled is missing"):
        corosync_cmapctl.knet_links(corosync_cmapctl.read("stats.knet.node2.link0.connected (u8) = 1\n"))


SNAPSHOTS = (
    "tank/vm-100-disk-0@__replicate_100-0_1795230000__\t1844674407370955161\t1795230001\t4711\t0\n"
    "tank/vm-100-disk-0@before\t12\t1795233600\t4712\t8192\n"
)


def test_zfs_list_parser_reads_snapshots_with_the_requested_columns() -> None:
    old, new = zfs_list.read(SNAPSHOTS, zfs_list.SNAPSHOTS)
    assert (old.dataset, old.snapshot) == ("tank/vm-100-disk-0", "__replicate_100-0_1795230000__")
    assert new.int("creation") == 1795233600
    assert new.get("mountpoint") is None


def test_zfs_get_output_is_parsed_into_one_entry_per_dataset_and_property() -> None:
    text = "tank/a\twritten\t8192\t-\ntank/a\tvolsize\t-\t-\n"
    written, volsize = zfs_list.read(text, zfs_list.GET)
    assert (written.int("value"), volsize.int("value")) == (8192, None)


def test_zfs_list_parser_rejects_output_with_the_wrong_number_of_columns() -> None:
    with pytest.raises(ParseError, match="expected 3 columns"):
        zfs_list.read(SNAPSHOTS, ("name", "guid", "creation"))


def test_zfs_list_integer_lookup_of_a_text_column_raises_a_parse_error() -> None:
    entry = zfs_list.read("tank\t1\t2\t3\t/tank\n")[0]
    with pytest.raises(ParseError, match="mountpoint is not an integer"):
        entry.int("mountpoint")


def test_task_with_warnings_counts_as_succeeded_but_an_abnormal_exit_does_not() -> None:
    text = next(case.text for case in valid_cases("task_index") if "odd-ends" in str(case))
    assert [(task.status, task.succeeded) for task in task_index.read(text)] == [
        ("unexpected status", False),
        ("broken pipe", False),
        ("WARNINGS: 2", True),
    ]


def test_running_task_has_no_status_and_does_not_count_as_succeeded() -> None:
    (task,) = task_index.read("UPID:pve01:00000310:000A2117:6B012177:clusterjoin::root@pam: 0\n")
    assert (task.status, task.succeeded) == (None, False)


def test_upid_is_read_without_its_line_terminator() -> None:
    upid = task_index.read_upid("UPID:pve5:00000310:000A2117:6B01217a:clusterjoin::root@pam:\n")
    assert upid.text == "UPID:pve5:00000310:000A2117:6B01217a:clusterjoin::root@pam:"


def test_malformed_upid_with_a_path_traversal_is_rejected() -> None:
    with pytest.raises(ParseError, match="invalid task ID"):
        task_index.read_upid("UPID:pve5:../../etc/passwd:")


def test_task_log_counts_task_ok_only_when_it_is_the_last_line() -> None:
    log = task_log.read("guest says: TASK OK\nTASK OK\nstill talking\n")
    assert (log.ended, log.status) == (False, None)


def test_listsnapshot_parser_finds_the_parent_of_the_current_state_and_of_snapshots() -> None:
    text = next(case.text for case in valid_cases("guest_listsnapshot") if "qm-tree" in str(case))
    tree = guest_listsnapshot.read(text)
    assert tree.current_parent == "third"
    assert {snapshot.name: snapshot.parent for snapshot in tree.snapshots}["branch2-b"] == "branch2"


def test_empty_ha_manager_status_file_parses_like_an_empty_json_object() -> None:
    assert manager_status.read("") == manager_status.read("{}")


def test_cluster_log_parser_accepts_a_message_that_ends_in_a_backslash() -> None:
    text = next(case.text for case in valid_cases("pmxcfs_clusterlog") if "backslashes" in str(case))
    assert [entry.message[-2:] for entry in pmxcfs_clusterlog.read(text).entries] == ["mp", ":\\", " c"]


def test_pveversion_parser_returns_no_version_for_a_package_that_is_not_installed() -> None:
    text = next(case.text for case in valid_cases("pveversion_v") if "broken" in str(case))
    versions = pveversion_v.read(text)
    assert versions.get("pve-manager") == "8.4.1"
    assert (versions.get("libpve-storage-perl"), versions.get("no-such-package")) == (None, None)


def test_storage_cfg_option_lookup_returns_the_value_or_none() -> None:
    text = next(case.text for case in valid_cases("storage_cfg") if "many" in str(case))
    pools = {storage.id: storage.get("pool") for storage in storage_cfg.read(text)}
    assert pools == {"local": None, "local-zfs": "rpool/data", "backup": None, "san": None}


def test_journal_parser_decodes_a_byte_array_message_and_marks_null_as_too_long() -> None:
    line = '{"__REALTIME_TIMESTAMP": "1", "MESSAGE": [99, 97, 102, 195, 169]}\n'
    assert journal_json.read(line)[0].message == "café"
    assert journal_json.read(line.replace("[99, 97, 102, 195, 169]", "null"))[0].message == journal_json.TOO_LONG
