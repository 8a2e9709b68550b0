"""Cuts that XFS itself cannot recover from.

XFS rewrites a directory or B-tree block in place. If a cut keeps only some of its sectors, log
recovery may find the mix of old and new inconsistent, and then refuses the mount.
"""

from collections.abc import Iterator
from pathlib import Path

from system.power_cuts import images
from system.power_cuts.cuts import PAGE_BYTES, SECTOR_BYTES, Write, pieces

# Directory blocks (single, data, free index), and the B-trees of free space, inodes, extents,
# reference counts and reverse mappings.
MAGICS = b"XDB3 XDD3 XDF3 AB3B AB3C IAB3 FIB3 BMA3 R3FC RMB3".split()
# A directory's leaves and nodes have theirs after two block numbers.
LEAF_MAGICS, LEAF_MAGIC_AT = (b"\x3d\xf1", b"\x3d\xff", b"\x3e\xbe"), 8
# EUCLEAN, as mount prints it.
REFUSAL = "Structure needs cleaning"


def metadata_blocks(writes: list[Write]) -> Iterator[Write]:
    for at, data in writes:
        for skip in range(-at % PAGE_BYTES, len(data) - PAGE_BYTES + 1, PAGE_BYTES):
            block = data[skip : skip + PAGE_BYTES]
            if block[:4] in MAGICS or block.startswith(LEAF_MAGICS, LEAF_MAGIC_AT):
                yield Write(at + skip, block)


def torn_blocks(writes: list[Write], survivors: list[Write]) -> list[Write]:
    """The metadata blocks among the writes of which some sectors have survived, but not all."""
    kept = set(pieces(survivors, SECTOR_BYTES))

    def is_torn(block: Write) -> bool:
        sectors = set(pieces([block], SECTOR_BYTES))
        return bool(sectors & kept) and not sectors <= kept

    return list(filter(is_torn, metadata_blocks(writes)))


def refuses(image: Path, folder: Path) -> bool:
    """Whether XFS finds the image corrupt. The attempt changes the image."""
    try:
        with images.mounted(image, "xfs", folder):
            return False
    except images.ToolFailed as error:
        if REFUSAL in str(error):
            return True
        raise
