# Sourced by the scripts beside it: docker-java 3.7.1 of Maven Central, in a folder of its own that
# becomes the working directory. `run FILE ARGUMENTS` runs a Java source with it.
# Needs Maven and Java 17; removes what it made.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
cat > pom.xml <<'END'
<project><modelVersion>4.0.0</modelVersion>
<groupId>finding</groupId><artifactId>finding</artifactId><version>1</version>
<dependencies><dependency>
<groupId>com.github.docker-java</groupId><artifactId>docker-java-core</artifactId><version>3.7.1</version>
</dependency></dependencies></project>
END
mvn --quiet --batch-mode -Dmaven.repo.local="$work/maven" \
    org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath -Dmdep.outputFile=classpath
run() { java -cp "$(cat classpath)" "$@" 2>java.log; }
