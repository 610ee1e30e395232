# The image of Rust is a Debian 12, whose other languages are too old. .ci/install.sh checks these versions.
name: Languages
description: Puts Python, Node.js, a JDK and Maven first on PATH

runs:
  using: composite
  steps:
    - id: conda
      uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with:
        micromamba-version: 2.9.0-0
        init-shell: none
        environment-name: languages
        create-args: --override-channels --channel conda-forge python=3.15 nodejs=26 openjdk=25 maven
    # The Maven of conda-forge is 3.9, so it only fetches the release that builds the SDK.
    - shell: bash
      env:
        PREFIX: ${{ steps.conda.outputs.environment-path }}
        MAVEN: 3.10.3
      run: |
        export JAVA_HOME=$PREFIX/lib/jvm
        cd "$RUNNER_TEMP"
        "$PREFIX/bin/mvn" --batch-mode --quiet dependency:copy -DoutputDirectory=. \
          -Dartifact="org.apache.maven:apache-maven:$MAVEN:tar.gz:bin"
        tar --extract --file "apache-maven-$MAVEN-bin.tar.gz"
        echo "JAVA_HOME=$JAVA_HOME" >>"$GITHUB_ENV"
        printf '%s\n' "$PREFIX/bin" "$PWD/apache-maven-$MAVEN/bin" >>"$GITHUB_PATH"
