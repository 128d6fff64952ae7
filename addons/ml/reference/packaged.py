"""Reads the data sets inside the packages of scripts/python without importing them, which takes seconds."""

import gzip
import os
import pathlib
import zipfile


def text(name):
    path = pathlib.Path(os.environ["PYTHONPATH"].split(":")[0], name)
    if path.suffix == ".zip":
        archive = zipfile.ZipFile(path)
        return archive.read(archive.namelist()[0]).decode()
    return (gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()).decode()


def numbers(name, header_lines):
    return [[float(cell) for cell in line.split(",")] for line in text(name).splitlines()[header_lines:]]
