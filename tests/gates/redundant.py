"""Checks whose removal changes no decision, because another check of the same step refuses in the same cases.

The key is the redundant check and the check that covers it. Each use is a row in ``hazards.txt`` that ends with
``(redundant with CHECK)``, and is tested: both checks must refuse. This is not a list for untested checks.
"""

REDUNDANT = {
    ("all_nodes_responded", "all_nodes_are_members"): "all_nodes_are_members begins by calling all_nodes_responded.",
    ("is_pmxcfs_writable", "is_free_to_change"): "is_free_to_change begins by calling it for the same node.",
    ("is_pmxcfs_writable", "is_free_to_roll_back"): "is_free_to_roll_back calls is_free_to_change for the same node.",
    ("all_nodes_respond", "no_import_pending"): (
        "Both cover the nodes of the guests to start, and the imports of an unreachable node are unknown."
    ),
    ("is_ha_not_disarmed", "crm_accepts_commands"): "crm_accepts_commands tests the same field of the CRM status.",
    ("is_ha_settled", "no_resource_in_transition"): "Only for unread HA files, without which neither check passes.",
    ("is_ha_settled", "no_resource_must_move"): "no_resource_must_move ends by calling no_resource_in_transition.",
    ("run_loses_no_data", "still_fits"): "still_fits evaluates the same overwrite_findings for the job to the target.",
    ("keeps_unconfigured_disks", "still_fits"): "still_fits looks for the same disks, but only a drain has that check.",
    ("has_stale_entry", "done"): "It is the negation of has_no_stale_entry, which makes the engine skip the step.",
    ("still_owns", "is_quorate_and_owners_agree"): (
        "In take/VMID, a guest with another owner makes the step done. That leaves nodes that disagree about owners."
    ),
    ("does_not_run", "runs_nowhere_else"): (
        "In take/VMID, runs_nowhere_else includes the source node. If that is unreachable, disks_are_missing refuses."
    ),
    ("is_old_node_absent", "is_no_member_left"): (
        "In a rebuild, only a peer that runs corosync can see the old node, and no peer may be in a cluster."
    ),
}
