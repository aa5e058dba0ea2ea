"""Help texts of options that tasks in several modules share."""

ACCEPT_HELP = "Accept the risk that a finding reports: CODE[:SUBJECT]=REASON. Repeatable."

HA_RULE_HELP = {
    "name": "Name of the rule.",
    "guests": "HA resources to select: 100,105,web*,@node-X,@tag-X. A leading - excludes.",
    "prefer": "Preferred nodes, highest priority first: pve03,pve01. Equal priority: pve03/pve01.",
    "avoid": "Nodes that the resources should not run on.",
    "together": "Keep the resources on the same node (positive resource affinity).",
    "apart": "Keep the resources on different nodes (negative resource affinity).",
    "strict": "Never run the resources on other nodes, even if they then stay down.",
    "comment": "Description; '' removes it.",
    "off": "Disable the rule without deleting it.",
}
