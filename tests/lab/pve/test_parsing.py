"""Test the parsers and formatters of the lab's systemd emulation and of the emulated commands."""

from __future__ import annotations

import json
import re
import time
from pathlib import Path

import pytest

from lab.pve import (
    devlog,
    instants,
    journal,
    journalctl,
    ping,
    process,
    pvecm,
    pveversion,
    systemd_run,
    unitfiles,
    volumes,
)
from lab.pve.journal import Record
from lab.pve.pmxcfs import corosync_conf
from lab.spec import MIXED, RELEASES
from tests.lab.pve.captures import Capture

NOW = 1_795_232_539.5


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("40", 40),
        ("1min 30s", 90),
        ("500ms", 0.5),
        ("2h", 7200),
        ("1d2h", 93600),
        ("1.5s", 1.5),
        ("infinity", float("inf")),
    ],
)
def test_systemd_time_spans_are_parsed_into_seconds(text: str, seconds: float) -> None:
    assert unitfiles.timespan(text) == pytest.approx(seconds)


@pytest.mark.parametrize("text", ["", "soon", "5 apples", "-3", "s5"])
def test_invalid_systemd_time_span_raises_a_parse_error(text: str) -> None:
    with pytest.raises(ValueError, match="Failed to parse time span"):
        unitfiles.timespan(text)


@pytest.mark.parametrize(
    ("text", "epoch"),
    [
        ("@1795232000", 1795232000),
        ("@1795232000.25", 1795232000.25),
        ("now", NOW),
        ("-20s", NOW - 20),
        ("2min ago", NOW - 120),
        ("2026-11-21 03:42:19 UTC", 1795232539),
        ("2026-11-21T03:42:19Z", 1795232539),
        ("03:42 UTC", 1795232520),
    ],
)
def test_absolute_and_relative_systemd_timestamps_are_parsed_into_epoch_seconds(text: str, epoch: float) -> None:
    assert instants.parse_instant(text, NOW) == pytest.approx(epoch)


def test_invalid_systemd_timestamp_raises_a_parse_error() -> None:
    with pytest.raises(ValueError, match="Failed to parse timestamp: whenever"):
        instants.parse_instant("whenever", NOW)


def test_journalctl_parses_its_unit_since_lines_and_output_options() -> None:
    query = journalctl.parse_query(
        ["-u", "corosync", "-upve-cluster", "--since=-5s", "-n5", "-o", "cat", "--no-pager", "-q"], NOW
    )
    assert query.units == ["corosync.service", "pve-cluster.service"]
    assert (query.since, query.lines, query.output, query.flags) == (NOW - 5, 5, "cat", {"quiet"})


@pytest.mark.parametrize(
    ("argv", "lines"),
    [(["-n"], 10), (["-n", "3"], 3), (["-n", "all"], None), (["-f"], 10), (["-fu", "ssh"], 10), ([], None)],
)
def test_journalctl_line_limit_follows_the_lines_and_follow_options(argv: list[str], lines: int | None) -> None:
    assert journalctl.parse_query(argv, NOW).lines == lines


def test_journalctl_grep_with_a_line_limit_implies_reverse_order_unless_following() -> None:
    assert journalctl.parse_query(["-g", "x", "-n", "5"], NOW).flags == {"reverse"}
    assert journalctl.parse_query(["-g", "x"], NOW).flags == set()
    assert journalctl.parse_query(["-f", "-g", "x", "-n", "5"], NOW).flags == {"follow"}


def test_journalctl_json_has_the_requested_fields_plus_boot_id_and_timestamp() -> None:
    query = journalctl.parse_query(["-o", "json", "--output-fields=MESSAGE,PRIORITY"], NOW)
    shown = journalctl.format_record(Record(NOW, 6, "unit", 7, "text", "unit"), "json", only=query.fields)
    assert sorted(json.loads(shown)) == ["MESSAGE", "PRIORITY", "_BOOT_ID", "__REALTIME_TIMESTAMP"]


@pytest.mark.parametrize(
    ("form", "line"),
    [
        ("cat", "text"),
        ("short-iso", "2026-11-21T03:42:19+00:00 HOST unit[7]: text"),
        ("short-precise", "Nov 21 03:42:19.500000 HOST unit[7]: text"),
        ("short-unix", "1795232539.500000 HOST unit[7]: text"),
        ("short", "Nov 21 03:42:19 HOST unit[7]: text"),
    ],
)
def test_journalctl_formats_a_record_in_each_text_output_mode(form: str, line: str) -> None:
    record = Record(NOW, 6, "unit", 7, "text", "unit")
    shown = journalctl.format_record(record, form, utc=True)
    assert re.sub(r" \S+ unit", " HOST unit", shown) == line


def test_journal_reader_parses_complete_lines_and_skips_a_truncated_one(tmp_path: Path) -> None:
    line = "1795232539.500000 <3> sshd[12]: Failed: for root: x"
    (tmp_path / "ssh.log").write_text(f"{line}\ncut of")
    assert journal.read(("ssh",), tmp_path) == [Record(NOW, 3, "sshd", 12, "Failed: for root: x", "ssh")]


@pytest.mark.parametrize(
    ("datagram", "parts"),
    [
        ("<30>Nov 21 03:42:19 corosync[41]:   [MAIN  ] text", (6, "corosync", 41, "  [MAIN  ] text")),
        ("<13>Nov  1 03:42:19 mytag: a: b", (5, "mytag", None, "a: b")),
        ("<3>no tag here", (3, None, None, "no tag here")),
        ("plain", (5, None, None, "plain")),
        ("<30>two\nlines: x", (6, None, None, "two\nlines: x")),
    ],
)
def test_syslog_datagram_is_split_into_priority_tag_pid_and_message(
    datagram: str, parts: tuple[int, str | None, int | None, str]
) -> None:
    assert devlog.split(datagram) == parts


def unit_dirs(tmp_path: Path, files: dict[str, str]) -> tuple[Path, ...]:
    for name, text in files.items():
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return tmp_path / "etc", tmp_path / "lib"


def test_unit_files_are_merged_with_their_drop_ins(tmp_path: Path) -> None:
    dirs = unit_dirs(
        tmp_path,
        {
            "lib/a.service": "[Unit]\nDescription=A\n# no\n[Service]\nExecStart=/bin/x \\\n  y\n"
            "ExecReload=/bin/1\nExecReload=/bin/2\n",
            "etc/a.service.d/more.conf": "[Unit]\nConditionPathExists=/x\n[Service]\nExecStart=\nExecStart=/bin/z\n",
        },
    )
    unit = unitfiles.read("a.service", dirs)
    assert unit is not None
    assert unit.get("Unit", "Description") == "A"
    assert unit.all("Service", "ExecStart") == ["/bin/z"]
    assert unit.all("Service", "ExecReload") == ["/bin/1", "/bin/2"]
    assert unit.all("Unit", "ConditionPathExists") == ["/x"]


def test_unit_enablement_state_is_derived_from_symlinks(tmp_path: Path) -> None:
    dirs = unit_dirs(
        tmp_path,
        {
            "lib/a.service": "[Install]\nWantedBy=multi-user.target\nAlias=b.service\n",
            "lib/static.service": "[Unit]\n",
            "etc/keep": "",
        },
    )
    assert unitfiles.enablement("a.service", dirs) == "disabled"
    unit = unitfiles.read("a.service", dirs)
    assert unit is not None
    for link in unitfiles.links(unit, dirs[0]):
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(tmp_path / "lib/a.service")
    (dirs[0] / "masked.service").symlink_to("/dev/null")
    states = {name: unitfiles.enablement(f"{name}.service", dirs) for name in ("a", "b", "static", "masked", "none")}
    assert states == {"a": "enabled", "b": "alias", "static": "static", "masked": "masked", "none": ""}
    assert unitfiles.enabled_at_boot(dirs[0]) == ["a.service"]


@pytest.mark.parametrize(
    ("line", "argv"),
    [
        ("/bin/x $OPTS end", ["/bin/x", "-a", "-b", "end"]),
        ("/bin/x ${OPTS}", ["/bin/x", "-a -b"]),
        ("/bin/x $NONE", ["/bin/x"]),
        ("/bin/sh -c 'echo $$HOME 100%%'", ["/bin/sh", "-c", "echo $HOME 100%"]),
    ],
)
def test_unit_exec_line_expands_variables_and_escapes_as_systemd_does(line: str, argv: list[str]) -> None:
    assert process.command_line(line, {"OPTS": "-a -b"}) == (argv, False)


def test_unit_exec_line_with_a_dash_prefix_is_allowed_to_fail() -> None:
    assert process.command_line("-/bin/x", {}) == (["/bin/x"], True)


def test_systemd_run_expands_variables_in_the_command_before_the_shell_sees_them() -> None:
    command = ["sh", "-c", 'own=$1; echo "${own##*/}" $$ ${HOME}', "$ALL", "$NONE", "$"]

    assert systemd_run.expanded(command, {"HOME": "/root", "ALL": "a b"}) == [
        *("sh", "-c", 'own=$1; echo "" $ /root'),
        *("a", "b", "$"),
    ]


def test_systemd_run_options_are_turned_into_a_timer_and_a_service() -> None:
    argv = [
        "--on-active=40",
        "-u",
        "rollback",
        "-pRuntimeMaxSec=9",
        "--collect",
        "-q",
        "--",
        "sh",
        "-c",
        "echo $HOME 5%",
    ]
    request = systemd_run.request(*systemd_run.split(argv))
    assert request["collect"] is True
    assert request["timer"] == {
        "name": "rollback.timer",
        "settings": [("Timer", "OnActiveSec", ["40"]), ("Unit", "Description", ["sh -c echo $HOME 5%"])],
    }
    service = request["service"]
    assert isinstance(service, dict)
    assert service["name"] == "rollback.service"
    assert ("Service", "RuntimeMaxSec", ["9"]) in service["settings"]
    assert process.command_line(service["settings"][0][2][0], {})[0] == ["sh", "-c", "echo $HOME 5%"]


def test_systemd_run_rejects_an_unknown_option() -> None:
    with pytest.raises(systemd_run.UsageError, match="unrecognized option '--frob'"):
        systemd_run.split(["--frob", "true"])


class TestCorosyncConf:
    @pytest.mark.parametrize(
        ("local", "shared", "expected_text", "expected_log"),
        [
            (None, "config_version: 3", "config_version: 3", "wrote new corosync config"),
            ("config_version: 3", "config_version: 3", "config_version: 3", ""),
            (
                "config_version: 3",
                "config_version: 3 # other",
                "config_version: 3 # other",
                "wrote new corosync config",
            ),
            ("config_version: 3", "config_version:12", "config_version:12", "(version = 12)"),
            ("config_version: 4", "config_version: 3", "config_version: 4", "local corosync.conf is newer"),
            ("config_version: 4", "nothing", "config_version: 4", "unable to parse cluster config_version"),
            ("config_version: 4", "config_version: 0", "config_version: 4", "unable to parse cluster config_version"),
            ("nonsense", "config_version: 1", "config_version: 1", "wrote new corosync config"),
        ],
    )
    def test_pmxcfs_copies_corosync_conf_locally_unless_its_version_is_older_or_invalid(
        self, tmp_path: Path, local: str | None, shared: str, expected_text: str, expected_log: str
    ) -> None:
        path = tmp_path / "corosync.conf"
        if local is not None:
            path.write_text(local)
        lines: list[str] = []
        corosync_conf.update_local_file(shared.encode(), lambda _level, line: lines.append(line), path)
        assert path.read_text() == expected_text
        assert expected_log in "".join(lines)
        assert bool(lines) == bool(expected_log)


class TestCommands:
    def test_pvecm_cluster_information_matches_the_captured_status_header(self) -> None:
        interface = "  interface {\n    linknumber: 0\n  }\n"
        conf = f"totem {{\n  cluster_name: gxtest\n  config_version: 3\n{interface}  secauth: on\n}}\n"
        assert Capture.read("pvecm/status-noquorum").out.startswith(pvecm.information(conf))

    def test_pvecm_cluster_information_is_empty_without_a_valid_totem_section(self) -> None:
        assert pvecm.information("totem{\n}\nnonsense") == ""

    @pytest.mark.parametrize(("case", "verbose"), [("pve/pveversion", False), ("pve/pveversion-v", True)])
    def test_emulated_pveversion_matches_the_captured_short_and_verbose_output(self, case: str, verbose: bool) -> None:
        assert pveversion.text("9.2", "6.18.44-fc-v657", verbose=verbose) == Capture.read(case).out

    @pytest.mark.parametrize("release", sorted(name for name in RELEASES if not name.startswith(MIXED)))
    def test_emulated_pveversion_reports_each_release_that_the_lab_supports(self, release: str) -> None:
        assert pveversion.text(release, "6.8", verbose=False).startswith(f"pve-manager/{release}.")

    def test_emulated_ping_replaces_round_trip_times_with_the_simulated_latency(self) -> None:
        line = "64 bytes from 10.77.0.2: icmp_seq=1 ttl=64 time=0.032 ms\n"
        assert ping.rewrite(line, 12.5) == "64 bytes from 10.77.0.2: icmp_seq=1 ttl=64 time=12.500 ms\n"
        summary = "rtt min/avg/max/mdev = 0.032/0.040/0.050/0.001 ms\n"
        assert ping.rewrite(summary, 12.5) == "rtt min/avg/max/mdev = 12.500/12.500/12.500/0.000 ms\n"

    @pytest.mark.parametrize(
        ("disk_spec", "container", "volume"),
        [
            ("zfs:8", False, "zfs:vm-100-disk-0,size=8G"),
            ("zfs:4", True, "zfs:subvol-100-disk-0,size=4G"),
            ("local:1", False, "local:100/vm-100-disk-0.raw,size=1G"),
            ("local:1,format=qcow2,ssd=1", False, "local:100/vm-100-disk-0.qcow2,ssd=1,size=1G"),
            ("local:0", True, "local:100/subvol-100-disk-0.subvol,size=0T"),
            ("local:iso/x.iso,media=cdrom", False, "local:iso/x.iso,media=cdrom"),
            ("zfs:vm-100-disk-7,size=8G", False, "zfs:vm-100-disk-7,size=8G"),
        ],
    )
    def test_allocated_volume_name_depends_on_the_storage_type_and_guest_type(
        self, tmp_path: Path, disk_spec: str, container: bool, volume: str
    ) -> None:
        (tmp_path / "storage.cfg").write_text("dir: local\n\tpath /var/lib/vz\n\nzfspool: zfs\n\tpool rpool\n")
        shown = volumes.allocate(disk_spec, 100, 0, container=container, storage_cfg=tmp_path / "storage.cfg")
        assert shown == volume


def test_systemd_timestamp_without_a_zone_is_parsed_in_local_time() -> None:
    parsed = instants.parse_instant("2026-11-21 03:42:19", NOW)
    assert time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(parsed)) == "2026-11-21 03:42:19"


def test_units_started_together_are_ordered_by_their_before_setting(tmp_path: Path) -> None:
    dirs = unit_dirs(tmp_path, {"lib/a.service": "[Unit]\n", "lib/b.service": "[Unit]\nBefore=a.service\n"})
    assert unitfiles.in_order(["x.service", "a.service", "b.service"], dirs) == ["x.service", "b.service", "a.service"]
