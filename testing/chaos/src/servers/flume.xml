<?xml version="1.0" encoding="UTF-8"?>
<!-- What a Flume agent for tests is made of. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>millpond</groupId>
  <artifactId>flume-for-tests</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.flume</groupId>
      <artifactId>flume-ng-node</artifactId>
      <version>@FLUME_VERSION@</version>
    </dependency>
  </dependencies>
</project>
