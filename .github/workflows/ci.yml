# Runs each step of .ci/run as a job of its own. That script lists the steps; this file only chooses
# their groups. See docs/dev/testing.md.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch: # runs the nightly steps

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.choose.outputs.steps }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: |
          grep -xF "const Current = \"${GITHUB_REF_NAME#v}\"" internal/version/version.go ||
            { echo "the tag differs from Current in internal/version/version.go" >&2; exit 1; }
      - name: Choose the steps
        id: choose
        env:
          NIGHTLY_RUNNER: ${{ vars.NIGHTLY_RUNNER }}
        run: |
          case $GITHUB_EVENT_NAME/$GITHUB_REF_TYPE in
          schedule/* | workflow_dispatch/*)
            groups=(nightly advisories)
            if [[ -n $NIGHTLY_RUNNER ]]; then
              groups+=(large)
            else
              echo "::notice::The large steps are skipped, because the variable NIGHTLY_RUNNER is not set."
            fi
            ;;
          push/tag) groups=(default restricted advisories release) ;;
          *) groups=(default restricted) ;;
          esac
          steps=$(.ci/run --list "${groups[@]}" | jq --raw-input --null-input --compact-output '[inputs]')
          echo "steps=$steps" >>"$GITHUB_OUTPUT"

  step:
    name: ${{ matrix.step }}
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.plan.outputs.steps) }}
    # The large steps need up to 23 GiB of memory, which is more than a standard runner has.
    runs-on: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && vars.NIGHTLY_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 360 || 90 }}
    container:
      # The tests install Debian's Samba, Chromium and kernels.
      image: buildpack-deps:bookworm
      # They mount, create namespaces and use io_uring, and leave killed daemons for init to reap.
      options: --privileged --init
      # Device files and FUSE passthrough need a plain file system instead of the container's overlay.
      # New loop devices appear only in the host's /dev.
      volumes: [/tmp, /var/tmp, "/dev:/dev"]
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # The upgrade tests build the releases.
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system safe.directory '*'
      # The setting is the host's, so it also binds the tests' unprivileged user in this container.
      - name: Allow unprivileged user namespaces, which Ubuntu's AppArmor forbids
        run: |
          setting=/proc/sys/kernel/apparmor_restrict_unprivileged_userns
          [[ ! -e $setting ]] || echo 0 >"$setting"
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache: false # The jobs would share one entry, which the shortest would fill.
      - uses: actions/setup-node@v7
        with:
          node-version-file: mgmt/internal/ui/web/package.json
      - name: Install micromamba, without which the nightly steps skip several suites
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Run the step
        env:
          STEP: ${{ matrix.step }}
        run: |
          # Without VERSION, packages are versioned as development builds.
          if [[ $GITHUB_REF == refs/tags/v* && $STEP == package ]]; then
            export VERSION=${GITHUB_REF_NAME#v}
          fi
          .ci/run "$STEP"
      - name: Keep the packages, if the step has built any
        uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.step }}
          path: dist/
          if-no-files-found: ignore

  # Branch protection can require this one job, whatever the steps are.
  passed:
    needs: step
    if: always() # A skipped job would count as passed.
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions: {}
    steps:
      - env:
          RESULT: ${{ needs.step.result }}
        run: test "$RESULT" = success
