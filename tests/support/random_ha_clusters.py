"""Random HA clusters with failed or drained nodes, for comparing pvefleet's prediction with another HA manager."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any

from parsers import ha_groups_cfg, ha_resources_cfg, ha_rules_cfg
from parsers.manager_status import ManagerStatus, ServiceStatus
from pvefleet.facts.observation import Seen
from pvefleet.features.ha.forecast import PredictedOutcome, simulate_crm
from pvefleet.model.ha.node_selection import Capacity, NodeLoads, placement_constraints
from pvefleet.model.ha.state import HaModel

Case = dict[str, Any]
"""The description of a cluster.

``nodes``, ``lost`` and ``drained`` list node names. ``resources`` has the node, state, failback and group of each
service ID. ``rules`` and ``groups`` are the content of their files. ``crs`` is the scheduler; ``static`` also needs
``machines`` and ``sizes``. ``others`` has the nodes of the non-HA guests.
"""


def random_ha_cluster(rng: Random) -> Case:
    """Return a cluster of two to six nodes with random guests and rules. The rules may be unsatisfiable."""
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
    unavailable = rng.sample(nodes, 1 + (len(nodes) > 4 and rng.random() < 0.2))
    lost = rng.random() < 0.6
    return {
        "nodes": nodes,
        "lost": unavailable if lost else [],
        "drained": [] if lost else unavailable,
        "crs": "basic",
        "rules": "".join(_rule(rng, f"r{number}", nodes, sids) for number in range(rng.randint(0, 4))),
        "groups": "",
        "resources": resources,
    }


def _rule(rng: Random, name: str, nodes: list[str], sids: list[str]) -> str:
    resources = rng.sample(sids, min(len(sids), rng.randint(2, 4)))
    if rng.random() < 0.5:
        affinity = rng.choice(["positive", "negative"])
        return f"resource-affinity: {name}\n\taffinity {affinity}\n\tresources {','.join(resources)}\n\n"
    rule_nodes, ranked = rng.sample(nodes, rng.randint(1, len(nodes))), rng.random() < 0.4
    entries = [f"{node}:{rng.randint(1, 3)}" if ranked else node for node in rule_nodes]
    strict = "\tstrict 1\n" if rng.random() < 0.4 else ""
    return f"node-affinity: {name}\n\tnodes {','.join(entries)}\n\tresources {','.join(resources)}\n{strict}\n"


def ha_model_of(case: Case) -> HaModel:
    """Return pvefleet's HA model of a cluster, with every node still online."""
    text, services = "", {}
    for sid, resource in case["resources"].items():
        text += sid.replace(":", ": ") + f"\n\tstate {resource['state']}\n\tfailback {resource['failback']}\n"
        text += f"\tgroup {resource['group']}\n\n" if "group" in resource else "\n"
        state = resource.get("crm") or ("started" if resource["state"] == "started" else "stopped")
        services[sid] = ServiceStatus(sid, state, resource["node"], None, None, True, (), None)
    return HaModel(
        source_node="",
        quorate=True,
        files=None,
        manager=ManagerStatus(case["nodes"][0], 1, (), (), (), None),
        manager_age=3.0,
        resources=Seen("resources.cfg", {resource.sid: resource for resource in ha_resources_cfg.read(text)}),
        services=services,
        groups=Seen("groups.cfg", {group.name: group for group in ha_groups_cfg.read(case["groups"])}),
        rules=Seen("rules.cfg", ha_rules_cfg.read(case["rules"])),
        node_states=dict.fromkeys(case["nodes"], "online"),
        guests=Seen.derived("the guest list", None),
        lrms=(),
        major_versions=dict.fromkeys(case["nodes"], 9),
    )


def predict_outcomes(case: Case) -> Mapping[str, PredictedOutcome]:
    """Return the outcome that pvefleet predicts for each HA resource."""
    view = ha_model_of(case)
    online = set(case["nodes"]).difference(case["lost"], case["drained"])
    capacities = {node: Capacity(*size) for node, size in case["machines"].items()} if case["crs"] == "static" else None
    load = NodeLoads(online, capacities, {sid: Capacity(*size) for sid, size in case.get("sizes", {}).items()})
    for sid, node in case.get("others", {}).items():
        load.place(sid, node)
    return simulate_crm(view, placement_constraints(view), load, drained=frozenset(case["drained"]))
