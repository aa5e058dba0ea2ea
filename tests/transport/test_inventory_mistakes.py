"""Tests that the error for a mistake in hosts.toml names the file, the key, the reason and the fix."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import InventoryError
from pvefleet.transport.inventory import load_inventory
from tests.support.scenarios.fleet_inventory import ONE_NODE_TOML, TWO_NODES_TOML, load_hosts_toml, write_hosts_toml

MISTAKES = {
    "misspelt key": (
        ONE_NODE_TOML + 'adress = "x"',
        "clusters.prod.nodes.pve01.adress: unknown key",
        "did you mean address?",
    ),
    "unknown table": ("[hosts]\n" + ONE_NODE_TOML, "hosts: unknown key", "did you mean known_hosts?"),
    "a key without a name": (ONE_NODE_TOML + '"" = 1', 'pve01."": unknown key', "known keys"),
    "unknown key far from all": (
        ONE_NODE_TOML + "x = 1",
        "pve01.x: unknown key",
        "known keys: address, alternatives, links",
    ),
    "missing address": (
        "[clusters.c.nodes.n]\n",
        "clusters.c.nodes.n.address: required key is missing",
        "",
    ),
    "number for text": (
        "[clusters.c.nodes.n]\naddress = 1",
        "clusters.c.nodes.n.address: must be a quoted string, not an integer",
        "",
    ),
    "text for a number": (ONE_NODE_TOML + 'port = "ssh"', "pve01.port: must be an integer, not a string", ""),
    "true for a number": (ONE_NODE_TOML + "port = true", "pve01.port: must be an integer, not a boolean", ""),
    "text for true": (ONE_NODE_TOML + 'direct = "no"', "line 3: clusters.prod.nodes.pve01.direct: must be true or", ""),
    "a huge integer": (ONE_NODE_TOML + f"port = {2**63}", "pve01.port: number does not fit in 64 bits", ""),
    "key in capitals": ("[clusters.c.nodes.n]\nADDRESS = 'x'", "line 2: clusters.c.nodes.n.ADDRESS: unk", "address?"),
    "text for a node": ("[clusters.c.nodes]\nn = 'x'", "line 2: clusters.c.nodes.n: must be a table, not a string", ""),
    "pairs for a table": ("groups = [['a', ['b']]]\n" + ONE_NODE_TOML, "line 1: groups: must be a table", ""),
    "number in a list": (
        ONE_NODE_TOML + "alternatives = [\n  'a',\n  1,\n]",
        "line 5: clusters.prod.nodes.pve01.alternatives (entry 2): must be a quoted string, not an integer",
        "",
    ),
    "label of a series": (ONE_NODE_TOML + "[clusters.prod.snapshots.a]\nlabel = 'b'", "a.label: unknown key", ""),
    "series in the policy": (ONE_NODE_TOML + "[clusters.prod.policy.snapshots]", "policy.snapshots: unknown key", ""),
    "fraction for a port": (ONE_NODE_TOML + "port = 22.5", "pve01.port: must be an integer", ""),
    "a date": (
        ONE_NODE_TOML + "[clusters.prod.policy]\nconnect_seconds = 2024-01-01",
        "clusters.prod.policy.connect_seconds: must be a number, not a date or time",
        "",
    ),
    "value for a table": ("clusters = 3", "clusters: must be a table, not an integer", ""),
    "list for a table": ("[clusters.c]\nnodes = []", "clusters.c.nodes: must be a table, not a list", ""),
    "alternatives as text": (
        ONE_NODE_TOML + 'alternatives = "x"',
        "pve01.alternatives: must be a list, not a string",
        "",
    ),
    "no cluster": ("[clusters]", "clusters: no cluster is defined", "[clusters.NAME]"),
    "empty cluster": ("[clusters.c.nodes]", "clusters.c.nodes: the cluster has no node", "[clusters.c.nodes.NODE]"),
    "two defaults": (
        TWO_NODES_TOML
        + "[clusters.prod]\ndefault = true\n[clusters.b]\ndefault = true\n[clusters.b.nodes.x]\naddress = 'x'",
        "clusters.b.default: prod is already the default cluster",
        "for only one cluster",
    ),
    "the same alias in two clusters": (
        ONE_NODE_TOML + "[clusters.b.nodes.pve01]\naddress = 'x'",
        "clusters.b.nodes.pve01: cluster prod already has a node with this name",
        "pve_name",
    ),
    "the same pve_name twice in a cluster": (
        TWO_NODES_TOML + "pve_name = 'pve01'",
        "clusters.prod.nodes.pve02.pve_name: pve01 has the same Proxmox VE node name",
        "uname -n",
    ),
    "one address for two nodes": (
        ONE_NODE_TOML + "[clusters.prod.nodes.pve02]\naddress = '10.0.1.11:22'",
        "clusters.prod.nodes.pve02: 10.0.1.11:22 is already the address of pve01",
        "",
    ),
    "unknown member": (
        TWO_NODES_TOML + "[groups]\nr = ['pve03']",
        "groups.r: node 'pve03' is not defined",
        "did you mean pve0",
    ),
    "empty group": (TWO_NODES_TOML + "[groups]\nr = []", "groups.r: the group is empty", ""),
    "group named as a cluster": (
        TWO_NODES_TOML + "[groups]\nprod = ['pve01']",
        "groups.prod: a cluster already has this name",
        "rename",
    ),
    "unknown gateway": (
        ONE_NODE_TOML + "gateway = 'basion'\n[gateways.bastion]\naddress = 'b'",
        "clusters.prod.nodes.pve01.gateway: gateway 'basion' is not defined",
        "did you mean bastion?",
    ),
    "gateway named as a node": (
        ONE_NODE_TOML + "[gateways.pve01]\naddress = 'b'",
        "a gateway already has this name",
        "by name",
    ),
    "user in an address": (
        "[clusters.c.nodes.n]\naddress = 'root@n'",
        "nodes.n.address: an address must not contain a user name",
        "HOST",
    ),
    "no such port": ("[clusters.c.nodes.n]\naddress = 'n:70000'", "nodes.n.address: 70000 is not a TCP port", "HOST"),
    "empty port": ("[clusters.c.nodes.n]\naddress = 'n:'", "nodes.n.address: '' is not a TCP port", "HOST:PORT"),
    "port 0": (ONE_NODE_TOML + "port = 0", "pve01.port: 0 is not a TCP port", ""),
    "brackets around a name": ("[clusters.c.nodes.n]\naddress = '[n]:22'", "[n] is not an IPv6 address", "[IPv6]:PORT"),
    "half an IPv4 address": ("[clusters.c.nodes.n]\naddress = '10.0.1'", "neither an IP address nor a host name", ""),
    "empty address": ("[clusters.c.nodes.n]\naddress = ''", "neither an IP address nor a host name", ""),
    "port on a link": (ONE_NODE_TOML + "links = ['10.0.2.1:22']", "pve01.links.0: '10.0.2.1:22' is neither", ""),
    "link 8": (
        ONE_NODE_TOML + "links = { 8 = '10.0.2.1' }",
        "pve01.links.8: a corosync link number must be between 0 and 7",
        "",
    ),
    "link named": (
        ONE_NODE_TOML + "links = { ring0 = '10.0.2.1' }",
        "ring0: a corosync link number must be between 0 and 7",
        "",
    ),
    "one address on two links": (
        ONE_NODE_TOML + "links = ['10.0.2.1', '10.0.2.1']",
        "links.1: 10.0.2.1 is already used by another link",
        "",
    ),
    "no time at all": (
        ONE_NODE_TOML + "[clusters.prod.policy]\nconnect_seconds = 0",
        "connect_seconds: must be greater than 0",
        "",
    ),
    "longer than anybody waits": (
        ONE_NODE_TOML + "[clusters.prod.policy]\nconnect_seconds = 1e300",
        "clusters.prod.policy.connect_seconds: must be at most 86400",
        "",
    ),
    "ages": (
        ONE_NODE_TOML + "[clusters.prod.policy]\nrpo_seconds = 1e300",
        "policy.rpo_seconds: must be at most 1000000000",
        "",
    ),
    "infinite": (
        ONE_NODE_TOML + "[clusters.prod.policy]\ncommand_seconds = inf",
        "command_seconds: must be at most",
        "",
    ),
    "blank in a name": (
        "[clusters.c.nodes.'a b']\naddress = 'x'",
        'clusters.c.nodes."a b": ',
        "use only letters, digits",
    ),
    "empty user": (ONE_NODE_TOML + "user = ''", "pve01.user: '' is not a valid user name", ""),
    "empty identity": (ONE_NODE_TOML + "identity = ''", "pve01.identity: must not be empty", "remove the key"),
    "no such home directory": (
        ONE_NODE_TOML + "identity = '~nobody-of-that-name/id'",
        "~nobody-of-that-name: no such home",
        "",
    ),
    "unknown bmc": (
        ONE_NODE_TOML + "[clusters.prod.nodes.pve01.bmc]\ntype = 'ilo'\naddress = 'x'\nuser = 'u'",
        "pve01.bmc.type: unknown BMC type 'ilo'",
        '"ipmitool" or "redfish"',
    ),
    "a password": (
        ONE_NODE_TOML + "bmc = {type='ipmitool', address='x', user='u', password='hunter2'}",
        'pve01.bmc.password: must be "prompt" or a table with one of env, file or command',
        "",
    ),
    "two passwords": (
        ONE_NODE_TOML + "bmc = {type='ipmitool', address='x', user='u', password={env='P', command=['p']}}",
        'pve01.bmc.password: must be "prompt" or a table with one of env, file or command',
        "",
    ),
    "a password as a variable": (
        ONE_NODE_TOML + "bmc = {type='ipmitool', address='x', user='u', password={env='hunter 2'}}",
        "pve01.bmc.password.env: not a valid environment variable name",
        "",
    ),
    "no command": (
        ONE_NODE_TOML + "bmc = {type='ipmitool', address='x', user='u', password={command=[]}}",
        "pve01.bmc.password.command: must not be empty",
        "pass",
    ),
    "an option as a user": (
        ONE_NODE_TOML + "bmc = {type='ipmitool', address='x', user='-P'}",
        "pve01.bmc.user: '-P' is not a valid user name",
        "",
    ),
    "fingerprint of something else": (
        ONE_NODE_TOML + "bmc = {type='redfish', address='x', user='u', fingerprint='SHA1:00'}",
        "pve01.bmc.fingerprint: not a valid SHA-256 certificate fingerprint",
        "64 hex digits",
    ),
    "two ways to trust": (
        ONE_NODE_TOML + f"bmc = {{type='redfish', address='x', user='u', cafile='c', fingerprint='{'00' * 32}'}}",
        "pve01.bmc: both cafile and fingerprint are set",
        "remove one",
    ),
    "certificate for ipmi": (
        ONE_NODE_TOML + "bmc = {type='ipmitool', address='x', user='u', cafile='c'}",
        "pve01.bmc.cafile: only valid for a Redfish BMC",
        "remove the key",
    ),
    "a path as a system": (
        ONE_NODE_TOML + "bmc = {type='redfish', address='x', user='u', system='1/../2'}",
        "pve01.bmc.system: '1/../2' is not a valid Redfish system ID",
        "",
    ),
    "silence as evidence": (
        ONE_NODE_TOML + "[clusters.prod.policy]\nevidence = 'E1'",
        (
            "prod.policy.evidence: evidence level E1 cannot confirm that a node is down: an isolated node is "
            "unresponsive too"
        ),
        "E2, E3 or E4",
    ),
    "no evidence": (
        ONE_NODE_TOML + "[clusters.prod.policy]\nevidence = 'none'",
        "evidence: 'none' is not an evidence level",
        "E2, E3 or E4",
    ),
}


DUPLICATES = {
    "a node of two clusters": (
        ONE_NODE_TOML + "\n[clusters.b.nodes.pve01]\naddress = 'x'",
        "lines 1 and 4: clusters.b.nodes.pve01: cluster prod",
    ),
    "an address": (
        TWO_NODES_TOML.replace("12", "11"),
        "lines 1 and 3: clusters.prod.nodes.pve02: 10.0.1.11:22 is already the address of",
    ),
    "a group": (
        TWO_NODES_TOML + "[groups]\nprod = ['pve01']",
        "lines 1 and 6: groups.prod: a cluster already has this name",
    ),
}


class TestMistakes:
    @pytest.mark.parametrize(("text", "message"), DUPLICATES.values(), ids=DUPLICATES.keys())
    def test_duplicate_definition_in_hosts_toml_is_reported_with_both_line_numbers(
        self, tmp_path: Path, text: str, message: str
    ) -> None:
        path = write_hosts_toml(tmp_path, text)
        with pytest.raises(InventoryError) as caught:
            load_inventory(path)
        assert caught.value.message.startswith(f"{path}: {message}")

    @pytest.mark.parametrize(
        "bmc", ["passwort = 'hunter2'", "password = hunter2", "typ = 'ipmitool'\npassword = 'hunter2'"]
    )
    def test_error_for_a_malformed_bmc_table_never_contains_the_password(self, tmp_path: Path, bmc: str) -> None:
        inline = ", ".join(["address = 'x'", "user = 'u'", *bmc.split("\n")])
        for text in (f"[clusters.prod.nodes.pve01.bmc]\n{bmc}", f"bmc = {{ {inline} }}"):
            with pytest.raises(InventoryError) as caught:
                load_hosts_toml(tmp_path, ONE_NODE_TOML + text)
            assert "hunter2" not in caught.value.message + caught.value.hint

    @pytest.mark.parametrize(("text", "message", "hint"), MISTAKES.values(), ids=MISTAKES.keys())
    def test_hosts_toml_error_names_the_file_the_key_the_reason_and_the_fix(
        self, tmp_path: Path, text: str, message: str, hint: str
    ) -> None:
        path = write_hosts_toml(tmp_path, text)
        with pytest.raises(InventoryError) as caught:
            load_inventory(path)
        assert caught.value.message.startswith(f"{path}: line")
        assert message in caught.value.message
        assert hint in caught.value.hint

    @pytest.mark.parametrize("text", ["known_hosts = 'x'\nclusters = = 1\n", "known_hosts = 'x'\n[clusters"])
    def test_syntax_error_in_hosts_toml_is_reported_with_its_line_number(self, tmp_path: Path, text: str) -> None:
        with pytest.raises(InventoryError, match=r"hosts\.toml: line 2: invalid TOML: "):
            load_hosts_toml(tmp_path, text)

    def test_plaintext_bmc_password_in_hosts_toml_is_not_repeated_in_the_error(self, tmp_path: Path) -> None:
        with pytest.raises(InventoryError) as caught:
            load_hosts_toml(tmp_path, MISTAKES["a password"][0])
        assert "hunter2" not in caught.value.message + caught.value.hint

    def test_invalid_utf8_in_hosts_toml_is_reported_with_its_line_number(self, tmp_path: Path) -> None:
        path = tmp_path / "hosts.toml"
        path.write_bytes(b"known_hosts = 'x'\n# \xff\n")
        with pytest.raises(InventoryError, match="line 2: not UTF-8"):
            load_inventory(path)

    def test_missing_hosts_toml_is_an_error_that_mentions_pvefleet_hosts(self, tmp_path: Path) -> None:
        with pytest.raises(InventoryError, match="no such file") as caught:
            load_inventory(tmp_path / "hosts.toml")
        assert "PVEFLEET_HOSTS" in caught.value.hint

    def test_directory_in_place_of_hosts_toml_is_an_inventory_error(self, tmp_path: Path) -> None:
        with pytest.raises(InventoryError, match="could not be read: Is a directory"):
            load_inventory(tmp_path)
