#!/usr/bin/env python3
"""tantivy: a power cut loses an acknowledged commit.

Versions  The Python package 0.27.0.
Promise   When IndexWriter::commit returns, the documents are persisted, and indexing can resume there after a crash.
Observed  After two commits of one document each and a power cut, the index has one document.
Cause     save_metas syncs the directory before atomic_write renames the new meta.json into place, but not afterwards.
          On ext4, the rename becomes durable with the journal's next commit, up to 5 s later.
Remedy    Call sync_directory after atomic_write too. We have not tested a patch.
Control   Syncs the directory after the second commit.

    python3 -m venv venv && venv/bin/pip install tantivy==0.27.0
    sudo venv/bin/python tantivy_lost_commit.py [--control]

The index is on ext4 in a loop device, with the default mount options.
Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.
"""

import argparse
import contextlib
import os
import signal
import subprocess
import sys
import tempfile

COMMIT_TWICE = """
import os, tantivy

schema = tantivy.SchemaBuilder().add_integer_field("key", indexed=True).build()
writer = tantivy.Index(schema, "disk").writer(num_threads=1)
for key in (1, 2):
    writer.add_document(tantivy.Document(key=key))
    writer.commit()
print(tantivy.__version__, flush=True)
os._exit(0)  # A power cut runs no destructors.
"""

COUNT_DOCUMENTS = """
import tantivy

print(tantivy.Index.open("disk").searcher().num_docs)
"""


def reproduce():
    shell("truncate -s 300M disk.img && mkfs.ext4 -q -b 4096 disk.img")
    with mount("disk.img"):
        print(run_python(COMMIT_TWICE))
        if options.control:
            shell("sync disk")
        # The power cut: the image has only what ext4 has written to its device.
        shell("cp disk.img cut.img")

    with mount("cut.img"):
        count = int(run_python(COUNT_DOCUMENTS))
    print(f"2 documents were committed; the index has {count}")
    return count < 2


def run_python(program):
    """Returns the output of a program. Its own process ensures that no file remains open on the disk."""
    return subprocess.check_output([sys.executable], input=program, text=True).strip()


def shell(command):
    subprocess.run(command, shell=True, check=True)


@contextlib.contextmanager
def mount(image):
    shell(f"mkdir -p disk && mount -o loop {image} disk")
    try:
        yield
    finally:
        shell("umount disk")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--control", action="store_true")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory() as work:
            os.chdir(work)
            has_defect = reproduce()
    except Exception as error:
        print(f"SET-UP FAILED: {type(error).__name__}: {error}", file=sys.stderr)
        sys.exit(2)
    print("DEFECT" if has_defect else "NO DEFECT")
    sys.exit(1 if has_defect else 0)
