"""The allowed sources and options of a mount, which several formats contain."""

MOUNT_OPTIONS = (
    r"defaults|r[ow]|r?bind|optional|relative|loop|sw|_netdev|nofail|soft|hard|[bf]g|discard|x-systemd\.automount"
    r"|(?:no)?(?:auto|dev|exec|suid|user|acl|(?:dir|rel|strict)?atime|lazytime)|a?sync|user_xattr|ssd|guest"
    r"|(?:create|errors|subvol(?:id)?|compress(?:-force)?|space_cache|[ug]id|[udf]mask|(?:file_|dir_)?mode|size|pri"
    r"|(?:nfs)?vers|proto|timeo|retrans|[rw]size|nconnect|commit|data|iocharset|credentials|secretfile"
    r"|x-systemd\.(?:[a-z]+-timeout|requires|requires-mounts-for|after|before))=[\w./:@-]+"
)
MOUNT_SOURCE = r"(?:PART)?(?:UUID|LABEL)=[\w.-]+|/(?!/)\S*|(?:(?:[\w.,-]+|\[[0-9a-f:]+\]):(?=/(?!/)))?[\w./\\$-]+"
"""A device, dataset, directory, share or export. Other sources, such as URLs, can contain a login."""
