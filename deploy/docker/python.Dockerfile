# syntax=docker/dockerfile:1
# A base for Python services. Build it from the folder that has the wheel:
#   docker build -f deploy/docker/python.Dockerfile -t conveyor-python out/package
# A service adds its file, and names it with its function: CMD ["score.py", "score"]
FROM python:3.15-slim
RUN --mount=target=/packages pip install --no-cache-dir /packages/conveyorctl-*.whl
WORKDIR /app
USER 65532:65532
ENV PYTHONUNBUFFERED=1
ENTRYPOINT ["python", "-m", "conveyor_service"]
