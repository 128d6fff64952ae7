"""Reads the output of the object sinks from the directory in which the S3 server keeps the bucket."""

import deltalake
import pyarrow.parquet
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.table import DataScan
from pyiceberg.table.metadata import TableMetadataUtil


def read_parquet(bucket, _metadata):
    return pyarrow.parquet.read_table(bucket + "parquet")


def read_delta(bucket, _metadata):
    return deltalake.DeltaTable(bucket + "delta").to_pyarrow_table()


def read_iceberg(bucket, metadata):
    class LocalFiles(PyArrowFileIO):
        @staticmethod
        def parse_location(location, _properties=None):
            return "file", "", location.replace("s3://bucket/", bucket)

    return DataScan(TableMetadataUtil.parse_raw(metadata), LocalFiles()).to_arrow()


def show(table):
    print(*table["line"].to_pylist(), sep="\n")
