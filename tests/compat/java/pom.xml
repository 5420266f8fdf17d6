<?xml version="1.0" encoding="UTF-8"?>
<!--
  The Kafka versions that the compatibility matrix and the benchmarks use. Nothing is built with
  this file: Maven only resolves the class path of one of the profiles, such as -P kafka4.
-->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>distributedlog</groupId>
  <artifactId>compat</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <profiles>
    <profile>
      <id>kafka4</id>
      <properties>
        <kafka.version>4.4.0</kafka.version>
      </properties>
      <dependencies>
        <dependency>
          <groupId>org.apache.kafka</groupId>
          <artifactId>kafka-streams</artifactId>
          <version>${kafka.version}</version>
        </dependency>
        <!-- Kafka 4 brings a logging interface without an implementation. -->
        <dependency>
          <groupId>org.slf4j</groupId>
          <artifactId>slf4j-simple</artifactId>
          <version>1.7.36</version>
        </dependency>
      </dependencies>
    </profile>
    <profile>
      <id>kafka3</id>
      <properties>
        <kafka.version>3.9.2</kafka.version>
      </properties>
    </profile>
    <!-- The oldest source of a mirror. It still stores old batch formats, and it brings ZooKeeper. -->
    <profile>
      <id>kafka2</id>
      <properties>
        <kafka.version>2.8.2</kafka.version>
      </properties>
    </profile>
  </profiles>

  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-tools</artifactId>
      <version>${kafka.version}</version>
      <exclusions>
        <!-- Kafka Connect: a web server that neither the broker nor the tools need. -->
        <exclusion>
          <groupId>org.apache.kafka</groupId>
          <artifactId>connect-runtime</artifactId>
        </exclusion>
      </exclusions>
    </dependency>
  </dependencies>
</project>
