# syntax=docker/dockerfile:1
# Two programs and their libraries, no shell, no root. Build from the root of the repository:
#   docker build -f deploy/docker/Dockerfile -t conveyor .
# The C library is glibc, as in the tests: the file source needs the creation times of files.
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build --release --locked -p conveyor-cli -p conveyor-operator \
    && cp target/release/conveyorctl target/release/conveyor-operator / \
    && install -d -o 65532 -g 65532 /empty
RUN mkdir /libraries && ldd /conveyorctl /conveyor-operator | grep -oP '/\S+(?= \(0x)' | sort -u \
    | xargs cp --dereference --parents --target-directory=/libraries

FROM scratch
COPY --from=build /libraries /
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /conveyorctl /conveyorctl
COPY --from=build /conveyor-operator /conveyor-operator
COPY --from=build --chown=65532:65532 /empty /data
COPY --from=build --chown=65532:65532 /empty /tmp
# A new volume takes the owner of the folder that it is mounted on.
COPY --from=build --chown=65532:65532 /empty /certs
COPY --from=build --chown=65532:65532 /empty /work
USER 65532:65532
ENV DATA_DIR=/data SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
WORKDIR /data
ENTRYPOINT ["/conveyorctl"]
