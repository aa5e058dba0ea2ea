"""Made-up clusters under HA, some of whose nodes are lost or drained, for two managers that are to agree."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any

from parsers import ha_groups_cfg, ha_resources_cfg, ha_rules_cfg
from parsers.manager_status import ManagerStatus, ServiceStatus
from pvefleet.cluster.ha_model import HaModel
from pvefleet.ha.forecast import PredictedOutcome, simulate_crm
from pvefleet.ha.node_selection import Capacity, NodeLoads, placement_constraints

Case = dict[str, Any]
"""``nodes``, those ``lost`` and ``drained``, ``resources`` by sid (node, state, failback, group), ``rules`` and
``groups`` as their files; ``crs``, with ``machines`` and ``sizes`` where it is static; ``others`` outside HA."""


def made_up(rng: Random) -> Case:
    """Return a cluster of two to six nodes with some guests and rules, whether they can be followed or not."""
    nodes = [f"n{number}" for number in range(1, rng.randint(2, 6) + 1)]
    sids = [f"{rng.choice(['vm', 'ct'])}:{vmid}" for vmid in rng.sample(range(100, 130), rng.randint(2, 14))]
    resources: Case = {
        sid: {
            "node": rng.choice(nodes),
            "state": rng.choice(["started"] * 6 + ["stopped", "disabled"]),
            "failback": int(rng.random() > 0.2),
        }
        for sid in sids
    }
    gone = rng.sample(nodes, 1 + (len(nodes) > 4 and rng.random() < 0.2))
    lost = rng.random() < 0.6
    return {
        "nodes": nodes,
        "lost": gone if lost else [],
        "drained": [] if lost else gone,
        "crs": "basic",
        "rules": "".join(_rule(rng, f"r{number}", nodes, sids) for number in range(rng.randint(0, 4))),
        "groups": "",
        "resources": resources,
    }


def _rule(rng: Random, name: str, nodes: list[str], sids: list[str]) -> str:
    some = rng.sample(sids, min(len(sids), rng.randint(2, 4)))
    if rng.random() < 0.5:
        affinity = rng.choice(["positive", "negative"])
        return f"resource-affinity: {name}\n\taffinity {affinity}\n\tresources {','.join(some)}\n\n"
    where, ranked = rng.sample(nodes, rng.randint(1, len(nodes))), rng.random() < 0.4
    named = [f"{node}:{rng.randint(1, 3)}" if ranked else node for node in where]
    strict = "\tstrict 1\n" if rng.random() < 0.4 else ""
    return f"node-affinity: {name}\n\tnodes {','.join(named)}\n\tresources {','.join(some)}\n{strict}\n"


def view_of(case: Case) -> HaModel:
    """Return what the product sees of a cluster, with every node still online."""
    text, services = "", {}
    for sid, one in case["resources"].items():
        text += sid.replace(":", ": ") + f"\n\tstate {one['state']}\n\tfailback {one['failback']}\n"
        text += f"\tgroup {one['group']}\n\n" if "group" in one else "\n"
        state = one.get("crm") or ("started" if one["state"] == "started" else "stopped")
        services[sid] = ServiceStatus(sid, state, one["node"], None, None, True, (), None)
    return HaModel(
        source_node="",
        quorate=True,
        files=None,
        manager=ManagerStatus(case["nodes"][0], 1, (), (), (), None),
        manager_age=3.0,
        resources={one.sid: one for one in ha_resources_cfg.read(text)},
        services=services,
        groups={one.name: one for one in ha_groups_cfg.read(case["groups"])},
        rules=ha_rules_cfg.read(case["rules"]),
        node_states=dict.fromkeys(case["nodes"], "online"),
        guests=None,
        lrms=(),
        major_versions=dict.fromkeys(case["nodes"], 9),
    )


def foretold(case: Case) -> Mapping[str, PredictedOutcome]:
    """Return what the product says will become of the guests."""
    view = view_of(case)
    online = set(case["nodes"]).difference(case["lost"], case["drained"])
    machines = {node: Capacity(*one) for node, one in case["machines"].items()} if case["crs"] == "static" else None
    load = NodeLoads(online, machines, {sid: Capacity(*one) for sid, one in case.get("sizes", {}).items()})
    for sid, node in case.get("others", {}).items():
        load.place(sid, node)
    return simulate_crm(view, placement_constraints(view), load, drained=frozenset(case["drained"]))
