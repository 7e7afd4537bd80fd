<?xml version="1.0"?>
<!DOCTYPE module PUBLIC "-//Checkstyle//DTD Checkstyle Configuration 1.3//EN"
    "https://checkstyle.org/dtds/configuration_1_3.dtd">
<module name="Checker">
  <property name="charset" value="UTF-8"/>
  <module name="FileLength"><property name="max" value="400"/></module>
  <module name="FileTabCharacter"/>
  <module name="LineLength"><property name="max" value="120"/></module>
  <module name="NewlineAtEndOfFile"/>
  <!-- Checkstyle cannot parse a module declaration. -->
  <module name="BeforeExecutionExclusionFileFilter">
    <property name="fileNamePattern" value="module-info\.java$"/>
  </module>
  <module name="SuppressionSingleFilter">
    <property name="id" value="helpingType"/>
    <property name="files" value="[/\\]src[/\\]test[/\\]"/>
  </module>
  <module name="SuppressionSingleFilter">
    <property name="id" value="helpingCall"/>
    <property name="files" value="[/\\]src[/\\]test[/\\]"/>
  </module>
  <module name="TreeWalker">
    <module name="AvoidStarImport"/>
    <module name="ConstantName"/>
    <module name="EmptyCatchBlock"/>
    <module name="EqualsHashCode"/>
    <module name="FallThrough"/>
    <module name="LeftCurly"/>
    <module name="MemberName"/>
    <module name="MethodLength"><property name="max" value="80"/></module>
    <module name="MethodName"/>
    <module name="MissingJavadocMethod"/>
    <module name="MissingJavadocType"/>
    <module name="ModifierOrder"/>
    <module name="NeedBraces"/>
    <module name="OneStatementPerLine"/>
    <module name="RedundantImport"/>
    <module name="RightCurly"/>
    <module name="SimplifyBooleanExpression"/>
    <module name="StringLiteralEquality"/>
    <module name="UnusedImports"/>
    <module name="WhitespaceAfter"/>
    <module name="RegexpSinglelineJava">
      <property name="format" value="\bsendAsync\(|\bparallelStream\(|\bdelayedExecutor\("/>
      <property name="message" value="This uses the common pool, which an application can block."/>
    </module>
    <module name="RegexpSinglelineJava">
      <property name="id" value="helpingType"/>
      <property name="format"
          value="\b(ForkJoin\w+|Recursive(Task|Action)|CountedCompleter|SubmissionPublisher|HttpClient)\b"/>
      <property name="ignoreComments" value="true"/>
      <property name="message" value="A wait for this type can run tasks of the application. Use Call or Http."/>
    </module>
    <module name="RegexpSinglelineJava">
      <property name="id" value="helpingCall"/>
      <property name="format" value="(?&lt;!super)\.join\(\)|::join\b|\b(result|future|outcome)(\(\))?\.get\(|(?&lt;!super)\.(then\w+|handle|whenComplete|supply|run)Async\(|\.parallel\w*\(|\bnewWorkStealingPool\("/>
      <property name="ignoreComments" value="true"/>
      <property name="message" value="This wait can run tasks of the application. Use Call."/>
    </module>
  </module>
</module>
