"""Imports cached bytecode, and prints addresses, hashes, metadata and floating-point results."""

import math
import os
import sys
import threading


def work(number):
    print(id(object()), id(bytes(number << 20)), hash(str(number)), math.sin(number), flush=True)


threads = [threading.Thread(target=work, args=[number]) for number in range(4)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(os.stat(__file__), os.listdir(os.path.dirname(__file__)), os.cpu_count(), flush=True)
sys.exit("the end")
