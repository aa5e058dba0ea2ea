"""Tests for the valid settings of hosts.toml, and for selecting its nodes by name."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from pvefleet.core.errors import InventoryError, UsageError
from pvefleet.core.evidence_level import Level
from pvefleet.core.inventory import BmcEntry, Endpoint, Inventory, PasswordSource, Policy, SnapshotPolicy
from pvefleet.transport.inventory import load_inventory
from pvefleet.transport.node_selection import select_nodes
from tests.support.scenarios.fleet_inventory import ONE_NODE_TOML, TWO_NODES_TOML, load_hosts_toml, write_hosts_toml


class TestSettings:
    def test_hosts_toml_with_only_a_node_address_gets_the_default_settings(self, tmp_path: Path) -> None:
        inventory = load_hosts_toml(tmp_path, ONE_NODE_TOML)
        (node,) = inventory.nodes
        assert (node.name, node.pve_name, node.cluster) == ("pve01", "pve01", "prod")
        assert node.endpoint == Endpoint("10.0.1.11", 22)
        assert (node.user, node.identity, node.gateway, node.links, node.bmc) == ("root", None, "", (), None)
        assert inventory.clusters[0].policy == Policy()
        assert inventory.known_hosts == tmp_path / "known_hosts"

    @pytest.mark.parametrize(
        ("key", "stated", "name"),
        [
            ("pve01.example.net", "", "pve01"),
            ("box", "PVE01.example.net", "PVE01"),
            ("box", "pve01", "pve01"),
        ],
    )
    def test_proxmox_node_name_from_hosts_toml_has_its_domain_removed(
        self, tmp_path: Path, key: str, stated: str, name: str
    ) -> None:
        text = f'[clusters.c.nodes."{key}"]\naddress = "10.0.1.11"\n' + (f'pve_name = "{stated}"\n' if stated else "")
        (node,) = load_hosts_toml(tmp_path, text).nodes
        assert (node.name, node.pve_name) == (key, name)

    def test_node_names_are_not_shortened_if_they_differ_only_after_the_first_dot(self, tmp_path: Path) -> None:
        text = '[clusters.c.nodes."10.0.1.11"]\naddress = "a"\n[clusters.c.nodes."10.0.1.12"]\naddress = "b"\n'
        assert [node.pve_name for node in load_hosts_toml(tmp_path, text).nodes] == ["10.0.1.11", "10.0.1.12"]

    def test_node_settings_in_hosts_toml_override_those_of_the_cluster(self, tmp_path: Path) -> None:
        text = """
            [gateways.bastion]
            address = "b"
            [clusters.c]
            user = "fleet"
            port = 2022
            gateway = "bastion"
            identity = "a"
            [clusters.c.nodes.n]
            address = "n"
            user = "root"
            port = 22
            gateway = ""
            identity = "b"
            pve_name = "pve"
            [clusters.c.nodes.m]
            address = "m"
        """
        own_node, node = load_hosts_toml(tmp_path, text).nodes
        assert (own_node.user, own_node.endpoint.port, own_node.gateway) == ("root", 22, "")
        assert (own_node.identity, own_node.pve_name) == (tmp_path / "b", "pve")
        assert (node.user, node.endpoint.port, node.gateway) == ("fleet", 2022, "bastion")
        assert (node.identity, node.pve_name) == (tmp_path / "a", "m")

    @pytest.mark.parametrize(
        ("written_as", "expected"),
        [
            ("pve01.example.net", Endpoint("pve01.example.net", 22)),
            ("10.0.1.11:2222", Endpoint("10.0.1.11", 2222)),
            ("fd00::11", Endpoint("fd00::11", 22)),
            ("[fd00::11]", Endpoint("fd00::11", 22)),
            ("[fd00::11]:2222", Endpoint("fd00::11", 2222)),
            ("fe80::1%eth0", Endpoint("fe80::1%eth0", 22)),
        ],
    )
    def test_node_address_may_be_a_host_name_ipv4_or_ipv6_with_an_optional_port(
        self, tmp_path: Path, written_as: str, expected: Endpoint
    ) -> None:
        (node,) = load_hosts_toml(tmp_path, f'[clusters.c.nodes.n]\naddress = "{written_as}"\n').nodes
        assert node.endpoint == expected

    @pytest.mark.parametrize(
        ("written_as", "expected"),
        [
            ('["10.0.2.1", "10.0.3.1"]', ((0, "10.0.2.1"), (1, "10.0.3.1"))),
            ('{ 2 = "10.0.3.1", 0 = "10.0.2.1" }', ((0, "10.0.2.1"), (2, "10.0.3.1"))),
            ("[]", ()),
        ],
    )
    def test_corosync_links_in_hosts_toml_may_be_a_list_or_a_table_by_link_number(
        self, tmp_path: Path, written_as: str, expected: tuple[object, ...]
    ) -> None:
        (node,) = load_hosts_toml(tmp_path, f"{ONE_NODE_TOML}links = {written_as}\n").nodes
        assert node.links == expected

    def test_paths_in_hosts_toml_are_relative_to_the_file_and_expand_a_tilde(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.chdir("/")
        monkeypatch.setenv("HOME", "/srv/fleet")
        text = 'known_hosts = "keys/known"\n[clusters.c]\nidentity = "~/.ssh/id"\n[clusters.c.nodes.n]\naddress = "n"\n'
        path = write_hosts_toml(tmp_path, text)
        inventory = load_inventory(Path(os.path.relpath(path)))
        assert inventory.known_hosts == tmp_path / "keys/known"
        assert inventory.nodes[0].identity == Path("/srv/fleet/.ssh/id")

    def test_cluster_policy_accepts_an_integer_for_a_duration_in_seconds(self, tmp_path: Path) -> None:
        inventory = load_hosts_toml(
            tmp_path, ONE_NODE_TOML + "[clusters.prod.policy]\nconnect_seconds = 3\nparallel = 4\n"
        )
        assert inventory.clusters[0].policy == Policy(connect_seconds=3.0, parallel=4)

    def test_snapshot_policy_is_named_after_its_table_and_rejects_a_negative_count(self, tmp_path: Path) -> None:
        text = (
            ONE_NODE_TOML + '[clusters.prod.snapshots.daily]\nguests = "@tag-prod"\nkeep_daily = 7\nolder_than = "2d"\n'
        )
        daily = SnapshotPolicy("daily", "@tag-prod", keep_daily=7, older_than="2d")
        assert load_hosts_toml(tmp_path, text).clusters[0].policy.snapshots == (daily,)
        with pytest.raises(InventoryError, match=r"snapshots\.daily\.keep_daily: must not be negative"):
            load_hosts_toml(tmp_path, text.replace("7", "-7"))

    def test_minimal_redfish_bmc_entry_defaults_to_port_443_and_a_password_prompt(self, tmp_path: Path) -> None:
        (node,) = load_hosts_toml(
            tmp_path, ONE_NODE_TOML + 'bmc = { type = "redfish", address = "10.0.9.1", user = "u" }'
        ).nodes
        assert node.bmc == BmcEntry("redfish", Endpoint("10.0.9.1", 443), "u", PasswordSource("prompt"))

    def test_bmc_entry_accepts_port_system_id_fingerprint_and_cafile(self, tmp_path: Path) -> None:
        text = (
            ONE_NODE_TOML
            + "bmc = { type='redfish', address='[fd00::9]:8443', user='u', system='Self', fingerprint='%s' }"
        )
        (node,) = load_hosts_toml(tmp_path, text % ("SHA256:" + ":".join(["0A"] * 32))).nodes
        assert node.bmc is not None
        assert (node.bmc.endpoint, node.bmc.system) == (Endpoint("fd00::9", 8443), "Self")
        assert node.bmc.fingerprint == "0a" * 32
        (node,) = load_hosts_toml(
            tmp_path, ONE_NODE_TOML + "bmc = {type='redfish', address='b', user='u', cafile='ca.pem'}"
        ).nodes
        assert node.bmc is not None
        assert node.bmc.cafile == tmp_path / "ca.pem"

    @pytest.mark.parametrize(
        ("written_as", "expected"),
        [
            ('"prompt"', PasswordSource("prompt")),
            ('{ env = "BMC_PASSWORD" }', PasswordSource("env", ("BMC_PASSWORD",))),
            ('{ file = "/etc/bmc" }', PasswordSource("file", ("/etc/bmc",))),
            ('{ command = ["pass", "show", "bmc"] }', PasswordSource("command", ("pass", "show", "bmc"))),
        ],
    )
    def test_bmc_password_source_may_be_a_prompt_variable_file_or_command(
        self, tmp_path: Path, written_as: str, expected: PasswordSource
    ) -> None:
        text = f'{ONE_NODE_TOML}bmc = {{ type = "ipmitool", address = "b", user = "u", password = {written_as} }}'
        (node,) = load_hosts_toml(tmp_path, text).nodes
        assert node.bmc == BmcEntry("ipmitool", Endpoint("b", 623), "u", expected)

    def test_cluster_policy_sets_the_required_evidence_level(self, tmp_path: Path) -> None:
        inventory = load_hosts_toml(tmp_path, ONE_NODE_TOML + '[clusters.prod.policy]\nevidence = "E3"\n')
        assert inventory.clusters[0].policy.evidence is Level.E3

    def test_every_cluster_in_hosts_toml_is_also_a_node_group(self, tmp_path: Path) -> None:
        inventory = load_hosts_toml(tmp_path, TWO_NODES_TOML + '[groups]\nrack = ["pve02", "pve02"]\n')
        assert inventory.groups == (("prod", ("pve01", "pve02")), ("rack", ("pve02",)))


class TestSelect:
    @pytest.fixture
    def inventory(self, tmp_path: Path) -> Inventory:
        return load_hosts_toml(tmp_path, TWO_NODES_TOML + '[groups]\nrack = ["pve02"]\n')

    @pytest.mark.parametrize(
        ("typed", "picked"),
        [
            ([], []),
            (["pve02", "pve01"], ["pve02", "pve01"]),
            ([" pve01 ", "", "pve01"], ["pve01"]),
            (["@rack", "@prod"], ["pve02", "pve01"]),
        ],
    )
    def test_node_selection_keeps_order_expands_groups_and_drops_blanks_and_duplicates(
        self, inventory: Inventory, typed: list[str], picked: list[str]
    ) -> None:
        assert [node.name for node in select_nodes(inventory, typed)] == picked

    @pytest.mark.parametrize(
        ("typed", "picked"),
        [
            ("pve01.example.net", "pve01"),
            ("PVE01", "pve01"),
            ("PVE01.Example.Net", "pve01"),
            ("pve07", "box"),
            ("web", "web.berlin.test"),
            ("web.berlin.test", "web.berlin.test"),
        ],
    )
    def test_node_is_selected_by_short_name_fqdn_or_pve_name_in_any_case(
        self, tmp_path: Path, typed: str, picked: str
    ) -> None:
        more = '[clusters.prod.nodes.box]\naddress = "10.0.1.17"\npve_name = "pve07"\n'
        more += '[clusters.prod.nodes."web.berlin.test"]\naddress = "10.0.1.18"\n'
        assert [node.name for node in select_nodes(load_hosts_toml(tmp_path, TWO_NODES_TOML + more), [typed])] == [
            picked
        ]

    def test_name_that_matches_several_nodes_is_refused_unless_it_is_an_exact_key(self, tmp_path: Path) -> None:
        more = '[clusters.test.nodes.t1]\naddress = "10.0.2.11"\npve_name = "pve01"\n'
        inventory = load_hosts_toml(tmp_path, TWO_NODES_TOML + more)

        with pytest.raises(UsageError, match="matches 2 nodes") as caught:
            select_nodes(inventory, ["pve01.example.net"])

        assert caught.value.hint == "specify pve01 or t1"
        assert [node.name for node in select_nodes(inventory, ["pve01"])] == ["pve01"]

    def test_same_short_name_in_another_domain_does_not_select_the_node(self, tmp_path: Path) -> None:
        inventory = load_hosts_toml(tmp_path, '[clusters.c.nodes."web.berlin.test"]\naddress = "10.0.1.18"\n')
        with pytest.raises(UsageError, match=r"node 'web\.paris\.test' is not defined"):
            select_nodes(inventory, ["web.paris.test"])

    @pytest.mark.parametrize(
        ("typed", "hint"),
        [
            (["pve1"], "did you mean pve01?"),
            (["@rak"], "did you mean @rack?"),
            (["rack"], "use @rack"),
            (["root@pve01"], "use a node name from hosts.toml"),
            (["pve01:22"], "use a node name from hosts.toml"),
            (["zzz"], "known names: pve01, pve02"),
            ([" ", ""], "known nodes: pve01, pve02"),
        ],
    )
    def test_unknown_node_or_group_name_is_a_usage_error_with_a_hint(
        self, inventory: Inventory, typed: list[str], hint: str
    ) -> None:
        with pytest.raises(UsageError) as caught:
            select_nodes(inventory, typed)
        assert hint in caught.value.hint

    @pytest.mark.parametrize("typed", ["pve03", "pvx01", "@rick"])
    def test_selection_without_guessing_lists_known_names_instead_of_a_similar_node(
        self, inventory: Inventory, typed: str
    ) -> None:
        with pytest.raises(UsageError) as caught:
            select_nodes(inventory, [typed], guess=False)
        assert caught.value.hint.startswith("known names: ")

    @pytest.mark.parametrize(("typed", "intended"), [("pve2", "pve02"), ("@rak", "@rack")])
    def test_selection_without_guessing_still_suggests_the_name_for_an_obvious_typo(
        self, inventory: Inventory, typed: str, intended: str
    ) -> None:
        with pytest.raises(UsageError) as caught:
            select_nodes(inventory, [typed], guess=False)
        assert caught.value.hint == f"did you mean {intended}?"
