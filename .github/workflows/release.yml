# Builds a release from a tag such as v0.3.0: compiled wheels, the plain wheel, the source archive,
# the chart, the site and the image. It attaches the files to a draft, which a maintainer publishes.
# The image is pushed if the repository has the variable IMAGE (REGISTRY/OWNER/NAME). The secrets
# REGISTRY_USER and REGISTRY_TOKEN replace the workflow's own credentials.
# Started by hand on a branch, the workflow only builds.
#
# This workflow passes actionlint, but has not run yet.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/checks.yml

  long-checks:
    strategy:
      fail-fast: false
      matrix:
        check: [long, systems]
    uses: ./.github/workflows/long-checks.yml
    with:
      check: ${{ matrix.check }}

  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false, fetch-depth: 0}
      - uses: actions/setup-python@v6
        with: {python-version: "3.12"}
      - uses: mamba-org/setup-micromamba@v3
        with: {init-shell: none}
      - run: make release PYTHON=python3.12 BASE_IMAGE=python:3.12-slim
      - name: Check that the tag names the package's version, and has its fixtures
        if: github.ref_type == 'tag'
        run: |
          test -f "build/release/quorate-${GITHUB_REF_NAME#v}-py3-none-any.whl"
          test -z "$(git status --porcelain tests/fixtures)"
      # Its compiled wheel and its image are not portable. The next two jobs build those that are.
      - uses: actions/upload-artifact@v6
        with:
          name: package-plain
          path: |
            build/release/*-none-any.whl
            build/release/*.tar.gz
            build/release/*.tgz

  compiled:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        # The versions that the compiler in hatch_build.py supports. Others use the plain wheel.
        python: [cp311, cp312, cp313, cp314]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: pipx run --spec 'cibuildwheel>=3.2,<4' cibuildwheel --output-dir dist
        env:
          CIBW_BUILD: ${{ matrix.python }}-manylinux_*
          CIBW_ENVIRONMENT: QUORATE_COMPILED=1
          CIBW_TEST_COMMAND: >-
            python -c "from quorate.base import compiled; assert compiled.is_compiled()"
            && quorate up --nodes 3 --workers 2 --demo --exit
      - uses: actions/upload-artifact@v6
        with:
          name: package-${{ matrix.python }}-${{ matrix.runner }}
          path: dist/

  image:
    needs: [checks, long-checks, release, compiled]
    runs-on: ubuntu-24.04
    permissions: {contents: read, packages: write}
    env:
      IMAGE: ${{ vars.IMAGE || 'quorate' }}
      PUSH: ${{ github.ref_type == 'tag' && vars.IMAGE != '' }}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      # The image takes the wheels for its Python, so nothing is compiled under emulation.
      - uses: actions/download-artifact@v7
        with: {pattern: package-cp312-*, path: dist, merge-multiple: true}
      - uses: docker/setup-qemu-action@v4
      - name: Build and check the image for each processor
        run: |
          for pair in amd64:x86_64 arm64:aarch64; do
            wheels=(dist/*"${pair#*:}".whl)
            docker build --platform "linux/${pair%:*}" --build-arg WHEEL="${wheels[0]}" --tag "built:${pair%:*}" .
            docker run --rm --platform "linux/${pair%:*}" --entrypoint python "built:${pair%:*}" \
              -c "from quorate.base import compiled; assert compiled.is_compiled()"
          done
      - name: Push the image
        if: env.PUSH == 'true'
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER || github.actor }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN || github.token }}
        run: |
          docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$REGISTRY_TOKEN"
          name=$IMAGE:${GITHUB_REF_NAME#v}
          for processor in amd64 arm64; do
            docker tag "built:$processor" "$name-$processor"
            docker push "$name-$processor"
          done
          docker buildx imagetools create --tag "$name" "$name-amd64" "$name-arm64"

  draft:
    if: github.ref_type == 'tag'
    needs: image
    runs-on: ubuntu-24.04
    permissions: {contents: write}
    steps:
      - uses: actions/download-artifact@v7
        with: {pattern: package-*, path: dist, merge-multiple: true}
      - run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --notes 'See CHANGELOG.md and UPGRADING.md.'
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
