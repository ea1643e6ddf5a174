name: CI
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  all:
    runs-on: ubuntu-latest
    timeout-minutes: 65
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # The newest release is built from its commit.
      # Warnings are errors, and each release of Rust adds some. So this job uses our oldest one.
      - run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: rustup component add clippy rustfmt
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache-dependency-path: tests/porcupine/go.sum
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # Tests need root to mount disks and to create networks. With CI set, they fail without it.
      - run: sudo --preserve-env=CI,PATH,HOME .ci/run

  # Mutation tests, fuzzers, the randomised tests with new seeds, and the crates as their users get them.
  fresh:
    strategy:
      fail-fast: false
      matrix:
        part: [properties, simulator, model, engine, processes, api, benchmarks, mutations, etcd, fuzzers, peers, packages, portability, arm]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: rustup component add clippy
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache-dependency-path: benches/peers/engines/go/go.sum
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - if: matrix.part == 'peers'
        uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - if: matrix.part == 'peers'
        name: Install Maven 3.10 with the Maven of the runner
        working-directory: ${{ runner.temp }}
        run: |
          mvn --quiet --batch-mode dependency:copy -DoutputDirectory=. \
            -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin
          tar -xf apache-maven-3.10.3-bin.tar.gz
          echo "$PWD/apache-maven-3.10.3/bin" >>"$GITHUB_PATH"
      - run: sudo --preserve-env=CI,PATH,HOME .ci/fresh ${{ matrix.part }}

  # The library crates. Tests that start processes need Linux.
  libraries:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    defaults:
      run:
        shell: bash
    steps:
      - run: git config --global core.autocrlf false # Tests compare files byte for byte.
      - uses: actions/checkout@v6
      - run: rustup toolchain install stable --profile minimal
      - run: cargo build --locked --all-features --package=kontiki{,-core,-driver,-storage,-grpc,-tls,-client,-testkit}
      - run: cargo test --locked --package=kontiki-{core,driver,storage}
      # Three nodes on the real disk and network. The second run recovers the data of the first.
      - run: cargo run --locked --example counter | grep 'reads 42'
      - run: cargo run --locked --example counter | grep 'reads 84'

  newest-rust:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install stable --profile minimal
      - run: cargo +stable check --workspace --all-targets --locked

  # A separate job, because compiling Kubernetes takes half an hour of CPU time.
  kubernetes:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/clients/kubernetes/go.mod
          cache-dependency-path: tests/clients/kubernetes/go.sum
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: rustup toolchain install stable --profile minimal
      - run: sudo --preserve-env=CI,PATH,HOME tests/clients/run kubernetes --server kontiki
