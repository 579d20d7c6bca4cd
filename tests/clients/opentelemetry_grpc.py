"""Sends each line of standard input through the OpenTelemetry SDK over gRPC. OTEL_* variables configure the exporter."""

import logging
import sys

from opentelemetry.exporter.otlp.proto.grpc.log_exporter import OTLPLogExporter
from opentelemetry.instrumentation.logging.handler import LoggingHandler
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor

provider = LoggerProvider()
provider.add_log_record_processor(BatchLogRecordProcessor(OTLPLogExporter(endpoint=sys.argv[1])))
logger = logging.getLogger("shop")
logger.addHandler(LoggingHandler(logger_provider=provider))
for line in sys.stdin:
    logger.warning("%s", line.rstrip("\n"), extra={"order": 7})
provider.shutdown()
