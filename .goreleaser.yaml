# The archives and Debian packages of a release. .ci/release adds the other artifacts.
version: 2
project_name: latchkey

before:
  hooks:
    - go run -C tools ./notices ../cmd/latchkey ../THIRD_PARTY_NOTICES linux_amd64 linux_arm64 darwin_amd64 darwin_arm64 windows_amd64

builds:
  - main: ./cmd/latchkey
    env: [CGO_ENABLED=0]
    # The binary takes its commit from Go's build information.
    flags: [-trimpath, -buildvcs=true]
    ldflags: [-s -w]
    # gRPC's unused trace page links html/template, which keeps the linker from dropping unused methods.
    tags: [grpcnotrace]
    mod_timestamp: "{{ .CommitTimestamp }}"
    targets: [linux_amd64, linux_arm64, darwin_amd64, darwin_arm64, windows_amd64]

archives:
  - builds_info: &fixed {owner: root, group: root, mtime: "{{ .CommitDate }}"}
    files:
      - {src: LICENSE, info: *fixed}
      - {src: THIRD_PARTY_NOTICES, info: *fixed}
      - {src: README.md, info: *fixed}
      - {src: CHANGELOG.md, info: *fixed}
    format_overrides:
      - goos: windows
        formats: [zip]

nfpms:
  - formats: [deb]
    file_name_template: "{{ .ConventionalFileName }}"
    mtime: "{{ .CommitDate }}"
    section: database
    maintainer: The Latchkey authors
    license: Apache-2.0
    description: |-
      Replicated lock and coordination store
      Fair locks, semaphores and fencing tokens over HTTP and gRPC, and etcd's v3 API.
    dependencies: [ca-certificates, passwd]
    contents:
      - {src: deploy/debian/latchkey.service, dst: /lib/systemd/system/latchkey.service, file_info: {mode: 0644}}
      - {src: LICENSE, dst: /usr/share/doc/latchkey/copyright, file_info: {mode: 0644}}
      - {src: THIRD_PARTY_NOTICES, dst: /usr/share/doc/latchkey/THIRD_PARTY_NOTICES, file_info: {mode: 0644}}
      - src: deploy/debian/latchkey.yaml
        dst: /etc/latchkey/latchkey.yaml
        type: config|noreplace
        file_info: {mode: 0640, group: latchkey}
    scripts:
      preinstall: deploy/debian/preinst
      postinstall: deploy/debian/postinst
      preremove: deploy/debian/prerm
      postremove: deploy/debian/postrm

snapshot:
  version_template: 1.3.0

changelog:
  disable: true

release:
  draft: true
  github: {owner: latchkey-db, name: latchkey}
