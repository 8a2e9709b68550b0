<?xml version="1.0" encoding="UTF-8"?>
<!-- The jars of Testcontainers; tests/system/packaging/containers/run copies them into the cache. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>uringlog</groupId>
  <artifactId>testcontainers-for-tests</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.testcontainers</groupId>
      <artifactId>testcontainers-kafka</artifactId>
      <version>2.0.2</version>
    </dependency>
  </dependencies>
</project>
