"""Test how the emulated pvecm changes corosync.conf, without a lab."""

from __future__ import annotations

import pytest

from lab.pve.cfs import CommandError
from lab.pve.layout import NodeSettings
from lab.pve.membership import conf, create, member
from lab.pve.membership.conf import Section
from tests.lab.pve.captures import Capture

BOTH_LINKS = {"link0": "10.77.0.14", "link1": "10.78.0.14"}
API = {"apiversion": "1"}


@pytest.fixture
def three_node_conf() -> Section:
    """Return the corosync.conf captured from a real cluster with three nodes and two links."""
    return conf.parse(Capture.read("pve/corosync-conf-twolinks").out)


def test_captured_corosync_conf_is_unchanged_after_parsing_and_writing() -> None:
    text = Capture.read("pve/corosync-conf-twolinks").out
    assert conf.parse(text).text() == text


def test_rewriting_corosync_conf_drops_comments_and_sorts_keys() -> None:
    text = "totem {\n  version: 2 # ours\n  # a line\n  secauth: on\n}\n"
    assert conf.parse(text).text() == "totem {\n  secauth: on\n  version: 2\n}\n\n"


def test_pvecm_create_writes_the_captured_corosync_conf_plus_the_labs_token(three_node_conf: Section) -> None:
    node = NodeSettings("pve1", ("10.77.0.11", "10.78.0.11"), token=1000)
    created = create.initial_config("gxtest", node, {"link0": "10.77.0.11", "link1": "10.78.0.11"})
    totem = created.sections["totem"].values
    assert totem.pop("token") == "1000"
    totem["config_version"] = three_node_conf.sections["totem"].values["config_version"]
    for name in ("pve2", "pve3"):
        del conf.nodes(three_node_conf)[name]
    assert created.text() == three_node_conf.text()


@pytest.mark.parametrize(("release", "coefficient"), [("9.2", "125"), ("9.0", None), ("8", None)])
def test_pvecm_create_writes_a_token_coefficient_only_on_release_9_2(release: str, coefficient: str | None) -> None:
    created = create.initial_config("x", NodeSettings("pve1", ("10.77.0.11",), pve=release), {})
    assert created.sections["totem"].values.get("token_coefficient") == coefficient


def test_pvecm_create_writes_a_link_priority_into_the_interface_section() -> None:
    created = create.initial_config("x", NodeSettings("pve1", ("10.77.0.11",)), {"link0": "10.77.0.11,priority=20"})
    assert created.sections["totem"].repeated["interface"]["0"].values == {
        "linknumber": "0",
        "knet_link_priority": "20",
    }
    assert conf.links(conf.nodes(created)["pve1"]) == {0: "10.77.0.11"}


def test_pvecm_addnode_assigns_the_lowest_free_node_id(three_node_conf: Section) -> None:
    del conf.nodes(three_node_conf)["pve2"]
    member.add_to_config(three_node_conf, "pve4", BOTH_LINKS)
    assert conf.nodes(three_node_conf)["pve4"].values == {
        "name": "pve4",
        "nodeid": "2",
        "quorum_votes": "1",
        "ring0_addr": "10.77.0.14",
        "ring1_addr": "10.78.0.14",
    }


@pytest.mark.parametrize(
    ("name", "options", "refusal"),
    [
        (
            "pve4",
            API | {"link0": "10.77.0.14"},
            "corosync: link 1 exists in cluster config but wasn't specified for new node",
        ),
        (
            "pve4",
            BOTH_LINKS | {"link2": "10.79.0.14"},
            "corosync: link 2 specified for new node doesn't exist in cluster config",
        ),
        (
            "pve4",
            BOTH_LINKS | {"link1": "10.78.0.12"},
            "corosync: address '10.78.0.12' already used on link ring1_addr by node 'pve2'",
        ),
        (
            "pve4",
            {"new_node_ip": "10.77.0.14"},
            "no links given but multiple links found on other nodes, fallback only supported on single-link clusters",
        ),
        ("pve4", {"link0": "10.77.0.14"}, "cluster has 2 links, but only 1 given"),
        ("pve4", {}, "no links and no fallback ip (new_node_ip) given, cannot join cluster"),
        ("pve3", BOTH_LINKS, "can't add existing node 'pve3'"),
        ("pve3", BOTH_LINKS | {"force": "1", "nodeid": "7"}, "can't add existing node 'pve3'"),
    ],
)
def test_pvecm_addnode_refuses_invalid_links_or_an_existing_node_without_changes(
    three_node_conf: Section, name: str, options: dict[str, str], refusal: str
) -> None:
    before = three_node_conf.text()
    with pytest.raises(CommandError) as refused:
        member.add_to_config(three_node_conf, name, options)
    assert (str(refused.value), three_node_conf.text()) == (refusal, before)


def test_pvecm_addnode_with_force_overwrites_an_existing_node_and_keeps_its_id(
    three_node_conf: Section, capsys: pytest.CaptureFixture[str]
) -> None:
    member.add_to_config(three_node_conf, "pve3", BOTH_LINKS | {"force": "1"})
    assert conf.nodes(three_node_conf)["pve3"].values["nodeid"] == "3"
    assert conf.links(conf.nodes(three_node_conf)["pve3"]) == {0: "10.77.0.14", 1: "10.78.0.14"}
    assert capsys.readouterr().out == "forcing overwrite of configured node 'pve3'\n"


@pytest.mark.parametrize("options", [{"new_node_ip": "10.77.0.12"}, {"link0": "10.77.0.12"}])
def test_pvecm_addnode_maps_one_address_to_the_only_link_whatever_its_number(options: dict[str, str]) -> None:
    single_link_conf = create.initial_config("x", NodeSettings("pve1", ("10.77.0.11",)), {"link3": "10.77.0.11"})
    member.add_to_config(single_link_conf, "pve2", options)
    assert conf.links(conf.nodes(single_link_conf)["pve2"]) == {3: "10.77.0.12"}


def test_pvecm_addnode_refuses_while_links_and_interface_sections_are_inconsistent(three_node_conf: Section) -> None:
    """Corosync itself needs no interface sections, so the inconsistency goes unnoticed until the next join."""
    del three_node_conf.sections["totem"].repeated["interface"]["1"]
    del conf.nodes(three_node_conf)["pve3"].values["ring0_addr"]
    with pytest.raises(member.InvalidConfigError) as refused:
        member.add_to_config(three_node_conf, "pve4", BOTH_LINKS)
    assert refused.value.errors == [
        "node 'pve3' is missing address forinterface number 0",
        "node 'pve1' has 'ring1_addr', but there is no interface number 1 configured",
        "node 'pve2' has 'ring1_addr', but there is no interface number 1 configured",
        "node 'pve3' has 'ring1_addr', but there is no interface number 1 configured",
    ]


def test_corosync_conf_without_interface_sections_needs_the_same_links_on_all_nodes(three_node_conf: Section) -> None:
    del three_node_conf.sections["totem"].repeated["interface"]
    assert conf.errors(three_node_conf) == []
    del conf.nodes(three_node_conf)["pve2"].values["ring1_addr"]
    assert conf.errors(three_node_conf) == ["node 'pve2' is missing link 1, which is configured on other nodes"]
