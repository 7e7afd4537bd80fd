<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>

  <groupId>io.latchkey</groupId>
  <artifactId>latchkey-client</artifactId>
  <version>1.3.0</version>
  <name>Latchkey client</name>
  <description>Distributed locks, semaphores and leader election on a Latchkey cluster</description>
  <url>https://github.com/latchkey-db/latchkey</url>
  <licenses>
    <license>
      <name>Apache-2.0</name>
      <url>https://www.apache.org/licenses/LICENSE-2.0</url>
    </license>
  </licenses>
  <scm>
    <url>https://github.com/latchkey-db/latchkey</url>
    <connection>scm:git:https://github.com/latchkey-db/latchkey.git</connection>
    <developerConnection>scm:git:ssh://git@github.com/latchkey-db/latchkey.git</developerConnection>
  </scm>

  <properties>
    <maven.compiler.release>17</maven.compiler.release>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
    <!-- .ci/java replaces these with Debian's versions. -->
    <jackson.version>2.21.9</jackson.version>
    <junit.version>5.9.2</junit.version>
    <surefire.version>2.22.2</surefire.version>
    <!-- Only the tests need these modules. -->
    <test.modules>java.compiler,java.logging,java.net.http,java.sql,jdk.httpserver</test.modules>
    <!-- These tests need a server. The profile "server" adds them. -->
    <excludedGroups>server</excludedGroups>
  </properties>

  <dependencies>
    <dependency>
      <groupId>com.fasterxml.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
      <version>${jackson.version}</version>
    </dependency>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter-engine</artifactId>
      <version>${junit.version}</version>
      <scope>test</scope>
    </dependency>
  </dependencies>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-resources-plugin</artifactId>
        <version>3.3.0</version>
      </plugin>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <version>3.10.1</version>
        <configuration>
          <showWarnings>true</showWarnings>
          <compilerArgs>
            <arg>-Xlint:all</arg>
          </compilerArgs>
        </configuration>
        <executions>
          <execution>
            <id>default-testCompile</id>
            <configuration>
              <compilerArgs combine.children="append">
                <arg>--add-modules=${test.modules}</arg>
                <arg>--add-reads=io.latchkey=${test.modules}</arg>
                <arg>-Xlint:-exports</arg>
              </compilerArgs>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <artifactId>maven-surefire-plugin</artifactId>
        <version>${surefire.version}</version>
        <configuration>
          <!-- The tests mostly wait. -->
          <forkCount>3</forkCount>
          <!-- With fewer than two threads, CompletableFuture avoids the common pool that a test blocks. -->
          <!-- The tests define their host names in a file. -->
          <argLine>
            -Djava.util.concurrent.ForkJoinPool.common.parallelism=2
            -Djdk.net.hosts.file=target/hosts${surefire.forkNumber} -Dsun.net.inetaddr.ttl=0
          </argLine>
          <!-- Surefire 2 lacks useModulePath. It uses the class path if this directory has no module descriptor. -->
          <classesDirectory>${project.build.testOutputDirectory}</classesDirectory>
          <additionalClasspathElements>
            <element>${project.build.outputDirectory}</element>
          </additionalClasspathElements>
          <trimStackTrace>false</trimStackTrace>
        </configuration>
      </plugin>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <version>3.3.0</version>
      </plugin>
      <plugin>
        <artifactId>maven-install-plugin</artifactId>
        <version>3.1.0</version>
      </plugin>
    </plugins>
  </build>

  <profiles>
    <profile>
      <id>server</id>
      <activation>
        <property>
          <name>env.LATCHKEY_E2E_RIG</name>
        </property>
      </activation>
      <properties>
        <excludedGroups>none</excludedGroups>
      </properties>
    </profile>
    <profile>
      <!-- Not the default, because a newer JDK's new warnings must not break a user's build. -->
      <id>strict</id>
      <build>
        <plugins>
          <plugin>
            <artifactId>maven-compiler-plugin</artifactId>
            <configuration>
              <compilerArgs combine.children="append">
                <arg>-Werror</arg>
              </compilerArgs>
            </configuration>
          </plugin>
        </plugins>
      </build>
    </profile>
    <profile>
      <!-- Maven Central requires these jars. -->
      <id>release</id>
      <build>
        <plugins>
          <plugin>
            <artifactId>maven-source-plugin</artifactId>
            <version>3.2.1</version>
            <executions>
              <execution>
                <goals>
                  <goal>jar-no-fork</goal>
                </goals>
              </execution>
            </executions>
          </plugin>
          <plugin>
            <artifactId>maven-javadoc-plugin</artifactId>
            <version>3.4.1</version>
            <configuration>
              <doclint>all,-missing</doclint>
              <notimestamp>true</notimestamp>
              <quiet>true</quiet>
              <!-- The default has a year. -->
              <bottom>Licensed under the Apache License 2.0.</bottom>
            </configuration>
            <executions>
              <execution>
                <goals>
                  <goal>jar</goal>
                </goals>
              </execution>
            </executions>
          </plugin>
          <plugin>
            <artifactId>maven-resources-plugin</artifactId>
            <executions>
              <execution>
                <id>javadoc-license</id>
                <phase>prepare-package</phase>
                <goals>
                  <goal>resources</goal>
                </goals>
                <configuration>
                  <outputDirectory>${project.build.directory}/apidocs</outputDirectory>
                </configuration>
              </execution>
            </executions>
          </plugin>
        </plugins>
      </build>
    </profile>
  </profiles>
</project>
