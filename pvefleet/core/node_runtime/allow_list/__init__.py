"""The allow list: which content of a node's files may be shown or stored outside the node.

No list of what looks secret can be complete, so everything else is withheld: files of other formats, the values of
other keys, comments, and lines that fit no pattern. Add a key only if its value cannot be free text. These modules run
on the nodes, so they use only the standard library.
"""
