FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -tags grpcnotrace -trimpath -ldflags="-s -w" -o /out/latchkey ./cmd/latchkey && mkdir -p /out/var/latchkey
RUN mkdir /out/doc && install -m 644 LICENSE /out/doc && go run -C tools ./notices ../cmd/latchkey /out/doc/THIRD_PARTY_NOTICES "linux_$(go env GOARCH)"

FROM scratch
COPY --from=build /out/latchkey /usr/local/bin/latchkey
COPY --from=build /out/doc /usr/share/doc/latchkey
# Backups to S3 verify the server with these.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /usr/share/doc/ca-certificates/copyright /usr/share/doc/ca-certificates/
COPY --from=build --chown=65532:65532 /out/var /var/lib
USER 65532:65532
WORKDIR /var/lib/latchkey
VOLUME /var/lib/latchkey
EXPOSE 2379 2380
ENTRYPOINT ["/usr/local/bin/latchkey"]
CMD ["--data-dir=/var/lib/latchkey/data", "--compact-near-quota", "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://localhost:2379"]
